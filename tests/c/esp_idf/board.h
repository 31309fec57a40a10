/* What the files of the stand-ins share. */
#ifndef BOARD_H
#define BOARD_H
#include "esp_idf.h"

/* The file `flash`. Changes are written through. */
extern uint8_t *flash;

/* Does the work of the boot loader. Returns the version in the image that it has chosen, or NULL if that slot is blank. */
const char *boot(void);
#endif
