/* What is between the SDK's second stage and the first slot. Only a cable writes it. */
#include "layout.h"
#define START 0x100

.section .lictor_boot, "a"
.incbin LICTOR_PICO_BOOT_LOADER
.org LICTOR_PICO_BOOT_RECORDS - START, 0xff
/* Both boot records are blank, so the first slot starts. */
.org LICTOR_PICO_FIRST_SLOT - START, 0xff
