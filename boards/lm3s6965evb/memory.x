/* LM3S6965. The firmware itself writes the last 8 KB of flash: the agent's saved state (KEEP) and the settings. So one
   firmware image serves many boards. */
MEMORY
{
  FLASH    : ORIGIN = 0x00000000, LENGTH = 248K
  KEEP     : ORIGIN = 0x0003E000, LENGTH = 4K
  SETTINGS : ORIGIN = 0x0003F000, LENGTH = 4K
  RAM      : ORIGIN = 0x20000000, LENGTH = 64K
}

_keep_start = ORIGIN(KEEP);
_keep_end = ORIGIN(KEEP) + LENGTH(KEEP);
_settings_start = ORIGIN(SETTINGS);
_settings_end = ORIGIN(SETTINGS) + LENGTH(SETTINGS);

/* RAM that a reset leaves as it is. At each reset, QEMU clears a section at its load address, so that must be elsewhere. */
SECTIONS { .retained (NOLOAD) : ALIGN(4) { *(.retained .retained.*); . = ALIGN(4); } > RAM AT > FLASH } INSERT AFTER .uninit;
