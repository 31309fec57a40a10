/* An addition to the SDK's linker script. link_twice.cmake moves .text, and all that follows it, into a slot. */
SECTIONS { .lictor_boot 0x10000100 : { KEEP(*(.lictor_boot)) } }

ASSERT(__vectors == ADDR(.text), "Lictor's boot loader needs the vector table at the start of .text, in the flash");
ASSERT(__flash_binary_end - ADDR(.text) <= 1000K, "the firmware is larger than a slot for OTA updates, which has 1,000 KB");
