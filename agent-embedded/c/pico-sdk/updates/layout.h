/* The flash of a project with OTA updates, in bytes from its start. The boot loader has the first three places as constants. */
#ifndef LICTOR_PICO_LAYOUT_H
#define LICTOR_PICO_LAYOUT_H

#define LICTOR_PICO_BOOT_RECORDS 0x2000 /* two sectors */
#define LICTOR_PICO_FIRST_SLOT 0x4000
#define LICTOR_PICO_SECOND_SLOT 0xff000
#define LICTOR_PICO_SLOT_SIZE (1000 * 1024)
#define LICTOR_PICO_UPDATE_RECORD 0x1f9000 /* two sectors, which a cable leaves as they are */
#define LICTOR_PICO_UPDATES_END 0x1fb000

#endif
