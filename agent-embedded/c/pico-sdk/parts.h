/* What the files of this library share, and its options. */
#ifndef LICTOR_PICO_PARTS_H
#define LICTOR_PICO_PARTS_H
#include "lictor_pico.h"
#include "lictor_port.h"
#include "pico.h"

#ifndef LICTOR_PICO_MEMBERS
#define LICTOR_PICO_MEMBERS 16
#endif
/* Bytes of stack for the library, its callbacks, and the interrupts that come meanwhile. */
#ifndef LICTOR_PICO_STACK
#define LICTOR_PICO_STACK 10240
#endif
#ifndef LICTOR_PICO_LOG_RING
#define LICTOR_PICO_LOG_RING 4096
#endif
/* Where the settings are, from the start of the flash. The two sectors before them have the saved state. */
#ifndef LICTOR_PICO_SETTINGS
#define LICTOR_PICO_SETTINGS (PICO_FLASH_SIZE_BYTES - 4096)
#endif

#if LICTOR_PICO_CRASHES
#include "hardware/exception.h"

/* crash.c */
void lictor_pico_start_recording(void);
/* Leaves hard faults to the SDK again, for which the end of main is one. */
void lictor_pico_stop_recording(void);
bool lictor_pico_records_faults(void);
bool lictor_pico_handles(enum exception_number number);

/* crash_memory.c */
extern lictor_crash_memory lictor_pico_crash_memory;

/* hang.c */
void lictor_pico_record_hang(lictor_crash *crash);
#else
static inline void lictor_pico_start_recording(void) {}
static inline void lictor_pico_stop_recording(void) {}
static inline bool lictor_pico_records_faults(void) { return false; }
#endif

/* identify.c */
void lictor_pico_use_led(void);
/* Switches the LED if that is due. */
void lictor_pico_blink(void);

/* lictor_pico.c */
int lictor_pico_second_wifi(lictor_network *network);

/* logging.c */
void lictor_pico_keep_log(void);
/* Logs an error, and returns `result`. */
int lictor_pico_fail(int result, const char *why);

/* storage.c */
int lictor_pico_use_flash(lictor_config *config);

/* system.c */
uint8_t lictor_pico_reset_reason(void);
bool lictor_pico_has_crashed(void);
void lictor_pico_restart(void *arg);
void lictor_pico_restart_after_crash(void);
/* An address from the unique ID of the flash chip. */
const uint8_t *lictor_pico_mac(void);
/* Runs `work` on the library's stack, and returns its result. */
int lictor_pico_on_stack(int (*work)(void));
lictor_range lictor_pico_stack(void);
/* The most bytes of that stack that were in use at a time. */
size_t lictor_pico_used_stack(void);

/* vitals.c */
void lictor_pico_note_vitals(void);
#endif
