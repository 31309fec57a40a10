/* STM32H743ZI. RAM is the AXI SRAM, because the DMA of the Ethernet controller cannot reach the DTCM.

   The firmware itself writes the last five sectors of the flash, of 128 KB each: credentials, the agent's saved state
   (KEEP) and the settings. Each of the three has sectors of its own, because only whole sectors can be erased.

   With the boot loader, ../build.rs divides FLASH into the boot loader, two records and two slots.

   Erasing a sector takes one to two seconds. Tasks wait meanwhile, because the flash driver blocks. So do interrupts
   whose code is in the same bank as the sector. The second bank begins at 0x08100000. */
MEMORY
{
  FLASH    : ORIGIN = 0x08000000, LENGTH = 1408K
  CREDENTIALS : ORIGIN = 0x08160000, LENGTH = 128K
  KEEP     : ORIGIN = 0x08180000, LENGTH = 384K
  SETTINGS : ORIGIN = 0x081E0000, LENGTH = 128K
  RAM      : ORIGIN = 0x24000000, LENGTH = 512K
}

_keep_start = ORIGIN(KEEP);
_keep_end = ORIGIN(KEEP) + LENGTH(KEEP);
_settings_start = ORIGIN(SETTINGS);
_settings_end = ORIGIN(SETTINGS) + LENGTH(SETTINGS);
_credentials_start = ORIGIN(CREDENTIALS);
_credentials_end = ORIGIN(CREDENTIALS) + LENGTH(CREDENTIALS);

/* The report of a crash. All releases have it at this address, so that it survives a rollback. */
SECTIONS { .crash ORIGIN(RAM) (NOLOAD) : { KEEP(*(.uninit.crash)) } > RAM } INSERT BEFORE .data;
