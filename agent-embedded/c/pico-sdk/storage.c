/* The settings and the saved state, at the end of the flash. */
#include <string.h>

#include "hardware/flash.h"
#include "parts.h"
#include "pico/flash.h"

enum { SETTINGS_SIZE = 1024, LOCKOUT_MS = 100 };
#define STATE(copy) (LICTOR_PICO_SETTINGS - (2 - (copy)) * FLASH_SECTOR_SIZE)

static_assert(LICTOR_PICO_SETTINGS % FLASH_SECTOR_SIZE == 0, "LICTOR_PICO_SETTINGS must be the start of a sector");
static_assert(LICTOR_PICO_SETTINGS < PICO_FLASH_SIZE_BYTES, "LICTOR_PICO_SETTINGS is outside of the flash");

#if LIB_PICO_BTSTACK_FLASH_BANK
#include "pico/btstack_flash_bank.h"
static_assert((PICO_FLASH_BANK_STORAGE_OFFSET) >= LICTOR_PICO_SETTINGS + FLASH_SECTOR_SIZE ||
                  (PICO_FLASH_BANK_STORAGE_OFFSET) + (PICO_FLASH_BANK_TOTAL_SIZE) <= STATE(0),
              "BTstack would erase the settings or the saved state: move PICO_FLASH_BANK_STORAGE_OFFSET or LICTOR_PICO_SETTINGS");
#endif

/* One of the two copies of the state. Its mark is on a page of its own, which is written last. */
struct copy {
    uint8_t bytes[LICTOR_SAVED_SIZE];
    uint32_t number, inverted;
    uint8_t rest[FLASH_PAGE_SIZE - 8];
};

extern char __flash_binary_end;

static const struct copy *copy_at(int copy) { return (const struct copy *)(XIP_BASE + STATE(copy)); }

/* 0: the copy is blank, or was cut off. */
static uint32_t number_of(int copy) {
    const struct copy *it = copy_at(copy);
    return it->number == ~it->inverted && it->inverted != 0 ? it->number : 0;
}

static int newest(void) { return number_of(1) > number_of(0); }

static void replace_older(void *copy) {
    const uint32_t place = STATE(!newest());
    flash_range_erase(place, FLASH_SECTOR_SIZE);
    flash_range_program(place, copy, sizeof(struct copy));
}

static int save(const void *bytes, size_t size, void *arg) {
    static struct copy next;
    (void)arg;
    memset(&next, 0xff, sizeof next);
    memcpy(next.bytes, bytes, size);
    next.number = number_of(newest()) + 1;
    next.inverted = ~next.number;
    if (flash_safe_execute(replace_older, &next, LOCKOUT_MS) != PICO_OK)
        return lictor_pico_fail(LICTOR_SYSTEM, "cannot write the flash: the other core must call flash_safe_execute_core_init");
    return memcmp(copy_at(newest()), &next, sizeof next) == 0 ? LICTOR_OK : LICTOR_SYSTEM;
}

int lictor_pico_use_flash(lictor_config *config) {
    /* `lictor device flash` finds the place of the settings by this symbol. */
    __asm__(".global _settings_start\n.set _settings_start, %c0" : : "i"(XIP_BASE + LICTOR_PICO_SETTINGS));
    if ((uintptr_t)&__flash_binary_end > XIP_BASE + STATE(0))
        return lictor_pico_fail(LICTOR_FULL, "the firmware reaches into the three sectors for saved state and settings");
    if (!config->settings && !config->join) {
        config->settings = (const void *)(XIP_BASE + LICTOR_PICO_SETTINGS);
        config->settings_size = SETTINGS_SIZE;
    }
    if (!config->save) {
        config->saved = copy_at(newest())->bytes;
        config->saved_size = number_of(newest()) ? LICTOR_SAVED_SIZE : 0;
        config->save = save;
    }
    return LICTOR_OK;
}
