/* Writes the flash, and finds the settings and the saved state at its end. */
#include <string.h>

#include "hardware/flash.h"
#include "hardware/sync.h"
#include "parts.h"
#include "pico/flash.h"

enum { SETTINGS_SIZE = 1024, LOCKOUT_MS = 100 };
#define STATE (LICTOR_PICO_SETTINGS - 2 * FLASH_SECTOR_SIZE)

static_assert(LICTOR_PICO_SETTINGS % FLASH_SECTOR_SIZE == 0, "LICTOR_PICO_SETTINGS must be the start of a sector");
static_assert(LICTOR_PICO_SETTINGS < PICO_FLASH_SIZE_BYTES, "LICTOR_PICO_SETTINGS is outside of the flash");

#if LIB_PICO_BTSTACK_FLASH_BANK
#include "pico/btstack_flash_bank.h"
static_assert((PICO_FLASH_BANK_STORAGE_OFFSET) >= LICTOR_PICO_SETTINGS + FLASH_SECTOR_SIZE ||
                  (PICO_FLASH_BANK_STORAGE_OFFSET) + (PICO_FLASH_BANK_TOTAL_SIZE) <= STATE,
              "BTstack would erase the settings or the saved state: move PICO_FLASH_BANK_STORAGE_OFFSET or LICTOR_PICO_SETTINGS");
#endif

/* One of two copies, in neighbouring sectors. Its mark is on a page of its own, which is written last. */
struct copy {
    uint8_t bytes[LICTOR_SAVED_SIZE];
    uint32_t number, inverted;
    uint8_t rest[FLASH_PAGE_SIZE - 8];
};

extern char __flash_binary_end;

struct sector {
    uint32_t place;
    const uint8_t *bytes;
    size_t size;
};

/* The flash cannot be read meanwhile, so the bytes must be in RAM. */
static void replace(void *arg) {
    const struct sector *sector = arg;
    const size_t whole = sector->size - sector->size % FLASH_PAGE_SIZE;
    flash_range_erase(sector->place, FLASH_SECTOR_SIZE);
    if (whole) flash_range_program(sector->place, sector->bytes, whole);
    if (whole == sector->size) return;
    uint8_t last[FLASH_PAGE_SIZE];
    memset(last, 0xff, sizeof last);
    memcpy(last, sector->bytes + whole, sector->size - whole);
    flash_range_program(sector->place + whole, last, sizeof last);
}

int lictor_pico_write_sector(uint32_t place, const void *bytes, size_t size) {
    struct sector sector = {place, bytes, size};
    if (lictor_pico_awaits_second_core()) {
        const uint32_t interrupts = save_and_disable_interrupts();
        replace(&sector);
        restore_interrupts(interrupts);
    } else if (flash_safe_execute(replace, &sector, LOCKOUT_MS) != PICO_OK) {
        return lictor_pico_fail(LICTOR_SYSTEM, "cannot write the flash: the other core must call flash_safe_execute_core_init");
    }
    return memcmp((const void *)(XIP_BASE + place), bytes, size) == 0 ? LICTOR_OK : LICTOR_SYSTEM;
}

static const struct copy *copy_at(uint32_t place, int copy) {
    return (const struct copy *)(XIP_BASE + place + copy * FLASH_SECTOR_SIZE);
}

/* 0: the copy is blank, or was cut off. */
static uint32_t number_of(const struct copy *copy) {
    return copy->number == ~copy->inverted && copy->inverted != 0 ? copy->number : 0;
}

static int newest(uint32_t place) { return number_of(copy_at(place, 1)) > number_of(copy_at(place, 0)); }

int lictor_pico_save(uint32_t place, const void *bytes, size_t size) {
    static struct copy next;
    const int last = newest(place);
    memset(&next, 0xff, sizeof next);
    memcpy(next.bytes, bytes, size);
    next.number = number_of(copy_at(place, last)) + 1;
    next.inverted = ~next.number;
    return lictor_pico_write_sector(place + !last * FLASH_SECTOR_SIZE, &next, sizeof next);
}

const void *lictor_pico_load(uint32_t place, size_t *size) {
    const struct copy *copy = copy_at(place, newest(place));
    *size = number_of(copy) ? LICTOR_SAVED_SIZE : 0;
    return copy->bytes;
}

static int save(const void *bytes, size_t size, __unused void *arg) { return lictor_pico_save(STATE, bytes, size); }

int lictor_pico_use_flash(lictor_config *config) {
    /* `lictor device flash` finds the place of the settings by this symbol. */
    __asm__(".global _settings_start\n.set _settings_start, %c0" : : "i"(XIP_BASE + LICTOR_PICO_SETTINGS));
    if ((uintptr_t)&__flash_binary_end > XIP_BASE + STATE)
        return lictor_pico_fail(LICTOR_FULL, "the firmware reaches into the three sectors for saved state and settings");
    if (!config->settings && !config->join) {
        config->settings = (const void *)(XIP_BASE + LICTOR_PICO_SETTINGS);
        config->settings_size = SETTINGS_SIZE;
    }
    if (!config->save) {
        config->saved = lictor_pico_load(STATE, &config->saved_size);
        config->save = save;
    }
    return LICTOR_OK;
}
