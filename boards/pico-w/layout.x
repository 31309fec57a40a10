/* RP2040 with 2 MB of flash. The last 4 KB hold the settings, so that one firmware image serves many boards. The 16 KB
   before them are for the agent's saved state. */
MEMORY
{
  BOOT2    : ORIGIN = 0x10000000, LENGTH = 0x100
  FLASH    : ORIGIN = 0x10000100, LENGTH = 2028K - 0x100
  KEEP     : ORIGIN = 0x101FB000, LENGTH = 16K
  SETTINGS : ORIGIN = 0x101FF000, LENGTH = 4K
  RAM      : ORIGIN = 0x20000000, LENGTH = 264K
}

_keep_start = ORIGIN(KEEP);
_keep_end = ORIGIN(KEEP) + LENGTH(KEEP);
_settings_start = ORIGIN(SETTINGS);
_settings_end = ORIGIN(SETTINGS) + LENGTH(SETTINGS);

/* The report of a crash. All releases have it at this address, so that it survives a rollback. */
SECTIONS { .crash ORIGIN(RAM) (NOLOAD) : { KEEP(*(.uninit.crash)) } > RAM } INSERT BEFORE .data;
