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

#ifdef LICTOR_PICO_PRODUCT
#define LICTOR_PICO_BOARD LICTOR_PICO_PRODUCT

/* updates/second_core.c */
/* Whether the project has a second core, and has not launched it yet. */
bool lictor_pico_awaits_second_core(void);

/* updates/slots.c */
int lictor_pico_start_updates(const lictor_config *config);

/* updates/trial.c */
void lictor_pico_feed_trial(void);
#else
#define LICTOR_PICO_BOARD "pico-sdk-" PICO_BOARD
static inline bool lictor_pico_awaits_second_core(void) { return false; }
static inline int lictor_pico_start_updates(__unused const lictor_config *config) { return LICTOR_OK; }
static inline void lictor_pico_feed_trial(void) {}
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
/* Erases the sector at `place`, from the start of the flash, and writes its first bytes. Returns LICTOR_OK if they are there. */
int lictor_pico_write_sector(uint32_t place, const void *bytes, size_t size);
/* These keep up to LICTOR_SAVED_SIZE bytes in the two sectors at `place`, so that they survive a power cut. */
int lictor_pico_save(uint32_t place, const void *bytes, size_t size);
const void *lictor_pico_load(uint32_t place, size_t *size);

/* system.c */
uint8_t lictor_pico_reset_reason(void);
bool lictor_pico_has_crashed(void);
void lictor_pico_restart(void *arg);
void lictor_pico_restart_after_crash(void);
/* The boot loader gets `trial`, which may be 0. */
void lictor_pico_restart_for_update(uint32_t trial);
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
