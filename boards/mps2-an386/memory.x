/* MPS2 with AN386: 4 MB of code memory at 0 and 4 MB of data memory. The firmware uses only as much as a mid-size chip
   has. It writes the last 12 KB of the code memory itself: the agent's saved state (KEEP), credentials and settings. */
MEMORY
{
  FLASH    : ORIGIN = 0x00000000, LENGTH = 500K
  KEEP     : ORIGIN = 0x0007D000, LENGTH = 4K
  CREDENTIALS : ORIGIN = 0x0007E000, LENGTH = 4K
  SETTINGS : ORIGIN = 0x0007F000, LENGTH = 4K
  RAM      : ORIGIN = 0x20000000, LENGTH = 192K
}

_keep_start = ORIGIN(KEEP);
_keep_end = ORIGIN(KEEP) + LENGTH(KEEP);
_settings_start = ORIGIN(SETTINGS);
_settings_end = ORIGIN(SETTINGS) + LENGTH(SETTINGS);
_credentials_start = ORIGIN(CREDENTIALS);
_credentials_end = ORIGIN(CREDENTIALS) + LENGTH(CREDENTIALS);

/* RAM that a reset leaves as it is. At each reset, QEMU clears a section at its load address, so that must be elsewhere. */
SECTIONS { .retained (NOLOAD) : ALIGN(4) { *(.retained .retained.*); . = ALIGN(4); } > RAM AT > FLASH } INSERT AFTER .uninit;
