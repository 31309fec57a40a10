/* The partitions ota_0 and ota_1 as the library's two slots. */
#include <string.h>

#include "esp_ota_ops.h"
#include "esp_partition.h"
#include "parts.h"

static const esp_partition_t *running, *idle;
static int running_slot;
static esp_ota_handle_t download;
static bool is_downloading;

/* Returns the library's result for that of ESP-IDF, and logs an error. */
static int result_of(esp_err_t error, const char *what) {
    if (error == ESP_OK) return LICTOR_OK;
    lictor_esp_fail(error, what);
    return LICTOR_SYSTEM;
}

static esp_err_t begin_download(void) {
    if (is_downloading) esp_ota_abort(download);
    /* Each write then erases its own sector. Erasing the whole slot at once would block the task for seconds. */
    const esp_err_t error = esp_ota_begin(idle, OTA_WITH_SEQUENTIAL_WRITES, &download);
    is_downloading = error == ESP_OK;
    return error;
}

static int write_idle(uint32_t at, const void *bytes, size_t size, void *arg) {
    (void)arg;
    if (at == 0 && result_of(begin_download(), "esp_ota_begin") != LICTOR_OK) return LICTOR_SYSTEM;
    return result_of(is_downloading ? esp_ota_write(download, bytes, size) : ESP_ERR_INVALID_STATE, "esp_ota_write");
}

static int read_slot(int slot, uint32_t at, void *bytes, size_t size, void *arg) {
    (void)arg;
    const esp_partition_t *partition = slot == running_slot ? running : idle;
    /* The partition `factory` may be smaller than the slots. The rest counts as erased. */
    memset(bytes, 0xff, size);
    if (at >= partition->size) return LICTOR_OK;
    if (size > partition->size - at) size = partition->size - at;
    return result_of(esp_partition_read(partition, at, bytes, size), "esp_partition_read");
}

static int try_idle(void *arg) {
    (void)arg;
    if (is_downloading) {
        /* esp_ota_end frees the handle even if it fails. */
        is_downloading = false;
        if (result_of(esp_ota_end(download), "esp_ota_end") != LICTOR_OK) return LICTOR_SYSTEM;
    }
    return result_of(esp_ota_set_boot_partition(idle), "esp_ota_set_boot_partition");
}

static int confirm(void *arg) {
    (void)arg;
    return result_of(esp_ota_mark_app_valid_cancel_rollback(), "esp_ota_mark_app_valid_cancel_rollback");
}

bool lictor_esp_find_slots(lictor_slots *slots) {
    const esp_partition_t *first = esp_partition_find_first(ESP_PARTITION_TYPE_APP, ESP_PARTITION_SUBTYPE_APP_OTA_0, NULL);
    const esp_partition_t *second = esp_partition_find_first(ESP_PARTITION_TYPE_APP, ESP_PARTITION_SUBTYPE_APP_OTA_1, NULL);
    const esp_partition_t *otadata = esp_partition_find_first(ESP_PARTITION_TYPE_DATA, ESP_PARTITION_SUBTYPE_DATA_OTA, NULL);
    if (!first || !second || !otadata) return false;

    running = esp_ota_get_running_partition();
    /* Firmware in any other partition, such as `factory`, counts as slot 1. */
    running_slot = running->address == first->address ? 0 : 1;
    idle = running_slot == 0 ? second : first;

    const uint32_t smaller = first->size < second->size ? first->size : second->size;
    slots->room = smaller - smaller % LICTOR_CHUNK;
    slots->running = (uint8_t)running_slot;
    slots->is_on_trial = lictor_esp_is_on_trial();
    slots->write = write_idle;
    slots->read = read_slot;
    slots->try_idle = try_idle;
    slots->confirm = confirm;
    return true;
}
