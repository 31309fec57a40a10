/* QEMU's machine `virt` only has RAM, which begins at 0x80000000. The first 512 KB take the place of flash. The firmware
   itself writes the last 8 KB of them: the agent's saved state (KEEP) and the settings. */
MEMORY
{
  FLASH    : ORIGIN = 0x80000000, LENGTH = 504K
  KEEP     : ORIGIN = 0x8007E000, LENGTH = 4K
  SETTINGS : ORIGIN = 0x8007F000, LENGTH = 4K
  RAM      : ORIGIN = 0x80080000, LENGTH = 128K
}

REGION_ALIAS("REGION_TEXT", FLASH);
REGION_ALIAS("REGION_RODATA", FLASH);
REGION_ALIAS("REGION_DATA", RAM);
REGION_ALIAS("REGION_BSS", RAM);
REGION_ALIAS("REGION_HEAP", RAM);
REGION_ALIAS("REGION_STACK", RAM);

_keep_start = ORIGIN(KEEP);
_keep_end = ORIGIN(KEEP) + LENGTH(KEEP);
_settings_start = ORIGIN(SETTINGS);
_settings_end = ORIGIN(SETTINGS) + LENGTH(SETTINGS);

/* RAM that a reset leaves as it is. At each reset, QEMU clears a section at its load address, so that must be elsewhere. */
SECTIONS { .retained (NOLOAD) : ALIGN(4) { *(.retained .retained.*); . = ALIGN(4); } > RAM AT > FLASH } INSERT AFTER .uninit;

/* The unwind tables stay in the ELF file for `lictor device crashes`, and take no flash. */
SECTIONS { .eh_frame 0 (INFO) : { KEEP(*(.eh_frame)) } .eh_frame_hdr 0 (INFO) : { *(.eh_frame_hdr) } } INSERT AFTER .stack;
