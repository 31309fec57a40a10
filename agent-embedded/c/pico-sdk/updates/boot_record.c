/* Tells the boot loader which slot is confirmed. It reads the whole record with the higher count, so a new one goes into the other
 * sector. Without any, the first slot starts. */
#include <stddef.h>
#include <string.h>

#include "hardware/flash.h"
#include "updates.h"

#define MARK "lcbt"

/* Firmware in Rust has its releases and its key in `unused`. */
struct record {
    char mark[4];
    uint32_t count;
    uint8_t slot;
    uint8_t unused[51];
    uint32_t checksum;
};
static_assert(sizeof(struct record) == 64, "the boot loader reads 64 bytes");

/* The CRC-32 of IEEE. */
static uint32_t checksum_of(const struct record *record) {
    const uint8_t *bytes = (const uint8_t *)record;
    uint32_t sum = UINT32_MAX;
    for (size_t at = 0; at < offsetof(struct record, checksum); at++) {
        sum ^= bytes[at];
        for (int bit = 0; bit < 8; bit++) sum = sum >> 1 ^ (sum & 1 ? 0xedb88320 : 0);
    }
    return ~sum;
}

static uint32_t place_of(int sector) { return LICTOR_PICO_BOOT_RECORDS + sector * FLASH_SECTOR_SIZE; }

/* NULL: the sector is blank, or its record was cut off. */
static const struct record *record_in(int sector) {
    const struct record *record = (const struct record *)(XIP_BASE + place_of(sector));
    const bool has_mark = memcmp(record->mark, MARK, sizeof record->mark) == 0;
    return has_mark && record->slot < 2 && record->checksum == checksum_of(record) ? record : NULL;
}

static int newest_sector(void) {
    const struct record *first = record_in(0), *second = record_in(1);
    return !first || (second && second->count > first->count);
}

bool lictor_pico_is_on_trial(void) {
    const struct record *newest = record_in(newest_sector());
    return lictor_pico_running_slot() != (newest ? newest->slot : 0);
}

int lictor_pico_write_boot_record(void) {
    const int sector = newest_sector();
    const struct record *newest = record_in(sector);
    struct record next = {.count = newest ? newest->count + 1 : 1, .slot = (uint8_t)lictor_pico_running_slot()};
    memcpy(next.mark, MARK, sizeof next.mark);
    next.checksum = checksum_of(&next);
    return lictor_pico_write_sector(place_of(!sector), &next, sizeof next);
}
