/* What the files for OTA updates share. */
#ifndef LICTOR_PICO_UPDATES_H
#define LICTOR_PICO_UPDATES_H
#include "../parts.h"
#include "layout.h"
#include "lictor_ota.h"

/* From the SDK's crt0.S. */
extern const char __vectors[];

static inline int lictor_pico_running_slot(void) { return (uintptr_t)__vectors == XIP_BASE + LICTOR_PICO_SECOND_SLOT; }

/* boot_record.c */
/* Whether the next reset starts the other slot. */
bool lictor_pico_is_on_trial(void);
/* Makes the running slot the one that always starts. */
int lictor_pico_write_boot_record(void);

/* second_core.c */
/* Gives a core that was just launched the time to allow writes to the flash. */
void lictor_pico_wait_for_other_core(void);

/* trial.c */
void lictor_pico_end_trial(void);
#endif
