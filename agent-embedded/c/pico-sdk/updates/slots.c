/* The two slots, for lictor_updates. */
#include <string.h>

#include "hardware/flash.h"
#include "updates.h"

static_assert(LICTOR_PICO_SETTINGS - 2 * FLASH_SECTOR_SIZE >= LICTOR_PICO_UPDATES_END,
              "the slots for OTA updates need a flash of at least 2 MB, and a LICTOR_PICO_SETTINGS of at least 0x1fd000");
static_assert(LICTOR_PICO_STACK >= 10240, "OTA updates need a LICTOR_PICO_STACK of at least 10240");
static_assert(LICTOR_CHUNK == FLASH_SECTOR_SIZE, "each chunk erases its own sector");

#if LIB_PICO_BTSTACK_FLASH_BANK
#include "pico/btstack_flash_bank.h"
static_assert((PICO_FLASH_BANK_STORAGE_OFFSET) >= LICTOR_PICO_UPDATES_END,
              "BTstack would erase a slot for OTA updates: PICO_FLASH_BANK_STORAGE_OFFSET must be at least 0x1fb000");
#endif

/* In the watchdog's first scratch register, this makes the boot loader try the first slot. One more is for the second. */
enum { TRIAL = 0x4c697400 };

/* `lictor device update` finds these in the image. */
static const struct {
    lictor_product product;
    char sdk[24];
} marks = {LICTOR_PRODUCT(LICTOR_PICO_PRODUCT), "lictor slots: pico-sdk"};
static uint32_t crashes __attribute__((section(".uninitialized_data.lictor_crashes")));
static bool tries_idle;

static uint32_t start_of(int slot) { return slot ? LICTOR_PICO_SECOND_SLOT : LICTOR_PICO_FIRST_SLOT; }

static int idle_slot(void) { return !lictor_pico_running_slot(); }

static int write_slot(uint32_t at, const void *bytes, size_t size, __unused void *arg) {
    if (lictor_pico_is_on_trial()) return lictor_pico_fail(LICTOR_AGAIN, "the other slot is still the confirmed one");
    return lictor_pico_write_sector(start_of(idle_slot()) + at, bytes, size);
}

static int read_slot(int slot, uint32_t at, void *bytes, size_t size, __unused void *arg) {
    memcpy(bytes, (const void *)(XIP_BASE + start_of(slot) + at), size);
    return LICTOR_OK;
}

/* The boot loader would skip an image for another address without a word. The second word is that of the first instruction. */
static int try_idle(__unused void *arg) {
    const uint32_t start = XIP_BASE + start_of(idle_slot());
    tries_idle = ((const uint32_t *)start)[1] - start < LICTOR_PICO_SLOT_SIZE;
    return tries_idle ? LICTOR_OK : lictor_pico_fail(LICTOR_INVALID, "the release was not linked for this slot");
}

static int confirm(__unused void *arg) {
    const int result = lictor_pico_write_boot_record();
    if (result == LICTOR_OK) lictor_pico_end_trial();
    return result;
}

static void restart(__unused void *arg) { lictor_pico_restart_for_update(tries_idle ? TRIAL + idle_slot() : 0); }

static int save(const void *bytes, size_t size, __unused void *arg) {
    return lictor_pico_save(LICTOR_PICO_UPDATE_RECORD, bytes, size);
}

int lictor_pico_start_updates(const lictor_config *config) {
    /* The project's own watchdog_reboot is no crash. */
    if (config->reset == LICTOR_RESET_SOFTWARE && !lictor_pico_has_crashed()) crashes = 0;
    lictor_slots slots = {
        .product = &marks.product,
        .room = LICTOR_PICO_SLOT_SIZE,
        .running = (uint8_t)lictor_pico_running_slot(),
        .is_on_trial = lictor_pico_is_on_trial(),
        .crashes = &crashes,
        .write = write_slot,
        .read = read_slot,
        .try_idle = try_idle,
        .confirm = confirm,
        .restart = restart,
        .save = save,
    };
    slots.saved = lictor_pico_load(LICTOR_PICO_UPDATE_RECORD, &slots.saved_size);
    lictor_pico_wait_for_other_core();
    return lictor_updates(config, &slots);
}
