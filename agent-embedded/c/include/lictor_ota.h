/* OTA updates with rollback, by `lictor device update`. Link liblictor_ota.a instead of liblictor.a. Since 0.5.
 *
 * The library verifies the signature, downloads the release and follows the rollout. The firmware has two slots, and a boot loader
 * that can start one of them on trial: once, so that any reset returns to the confirmed one. The components for the Pico SDK and
 * ESP-IDF bring all of that, so their projects only need lictor_delay_restart.
 *
 * SPDX-License-Identifier: MIT OR Apache-2.0 */
#ifndef LICTOR_OTA_H
#define LICTOR_OTA_H
#include "lictor.h"
#ifdef __cplusplus
extern "C" {
#endif

/* While is_delayed is not 0, the device does not restart for an update, for example because its valve is open. It downloads a
 * release meanwhile. A trial still ends ten minutes after its start. Any task may call this, also before lictor_start.
 *
 * Returns LICTOR_OK, or LICTOR_AGAIN if the restart has begun already: leave the valve closed then. */
int lictor_delay_restart(int is_delayed);

/* The name of a kind of device, as a mark that `lictor device update` finds in the image. A device only takes releases with its own
 * name, so each chip needs another one. It has 1 to 20 letters, digits, hyphens and underscores:
 *
 *     static const lictor_product product = LICTOR_PRODUCT("door"); */
typedef struct { char mark[37]; } lictor_product;
#define LICTOR_PRODUCT(name) {"lictor product: " name}

#define LICTOR_CHUNK 4096         /* the most bytes that write gets */
#define LICTOR_TRIAL_SECONDS 600  /* start a timer before main that resets a device that is still on trial after this time */

/* The functions return LICTOR_OK, or an error if the flash has failed. They run in lictor_updates, lictor_start and lictor_poll, and
 * may block. Like those of the port, they must not call a function of the library that takes the lock. */
typedef struct {
    const lictor_product *product;
    uint32_t room;       /* bytes of the smaller slot; a multiple of LICTOR_CHUNK */
    uint8_t running;     /* the slot of this firmware, 0 or 1. The other one is idle */
    uint8_t is_on_trial; /* 1: the next reset starts the other slot */
    /* A word in memory that the start of the firmware does not overwrite. LICTOR_RESET_WATCHDOG and LICTOR_RESET_SOFTWARE count as
     * crashes in it, so set it to 0 for a restart that is none. */
    uint32_t *crashes;
    /* Erases and writes a part of the idle slot. The parts come in their order, and `at` is a multiple of LICTOR_CHUNK. With 0, a
     * download begins anew. It must fail while the boot loader has this firmware on trial. */
    int (*write)(uint32_t at, const void *bytes, size_t size, void *arg);
    /* Reads up to 256 bytes of a slot, anywhere in its room. */
    int (*read)(int slot, uint32_t at, void *bytes, size_t size, void *arg);
    /* Makes the next start a trial of the idle slot, which has a new release or the previous one. It fails if that cannot start. */
    int (*try_idle)(void *arg);
    /* Ends the trial: from now on, the running slot starts. A power cut must leave either this state or the old one. */
    int (*confirm)(void *arg);
    /* Resets the device. The next start gives LICTOR_RESET_UPDATE. */
    lictor_restart_fn restart;
    /* Like those of lictor_config, for a second record. It has a rotated signing key, so flashing by cable must not erase it. */
    lictor_save_fn save;
    const void *saved;
    size_t saved_size;
    void *arg;
} lictor_slots;

/* Call it once, before lictor_start and early in main: earlier crashes are not counted. It takes the update keys from the page of
 * settings in config, and the reason of the reset. slots is copied. If the device must roll back, it restarts in this call.
 * It takes 5 KB of stack. With updates, give lictor_poll 10 KB. */
int lictor_updates(const lictor_config *config, const lictor_slots *slots);

#ifdef __cplusplus
}
#endif
#endif
