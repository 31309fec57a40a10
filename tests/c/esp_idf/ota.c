/* The boot loader, and the functions of esp_ota_ops.h. With a file `no-rollback`, the boot loader was built without rollback.
 * The code that runs is always that of this program: an image only sets the version. */
#include <string.h>
#include <unistd.h>

#include "board.h"

enum { IMAGE_MAGIC = 0xe9, VERSION_AT = 48, SECTOR = 4096, BLANK = 0xff };

/* The content of the partition otadata, in a simpler format than ESP-IDF's. */
struct otadata {
    uint8_t selected;
    uint8_t states[2];
};

static const esp_partition_t factory = {.type = ESP_PARTITION_TYPE_APP};
static const esp_partition_t *running = &factory;
static struct otadata *otadata;

/* The only download. Its handle is 1. */
static struct {
    const esp_partition_t *partition;
    size_t written;
} download;

static const esp_partition_t *find_slot(int slot) {
    return esp_partition_find_first(ESP_PARTITION_TYPE_APP, ESP_PARTITION_SUBTYPE_APP_OTA_0 + slot, NULL);
}

static uint8_t *state_of(const esp_partition_t *partition) {
    return &otadata->states[partition->subtype - ESP_PARTITION_SUBTYPE_APP_OTA_0];
}

static bool has_image(const esp_partition_t *partition) { return flash[partition->address] == IMAGE_MAGIC; }

static void begin_or_abort_trial(void) {
    uint8_t *state = &otadata->states[otadata->selected];
    if (*state == ESP_OTA_IMG_NEW) {
        *state = ESP_OTA_IMG_PENDING_VERIFY;
    } else if (*state == ESP_OTA_IMG_PENDING_VERIFY) {
        *state = ESP_OTA_IMG_ABORTED;
        otadata->selected = !otadata->selected;
    }
}

const char *boot(void) {
    const esp_partition_t *partition = esp_partition_find_first(ESP_PARTITION_TYPE_DATA, ESP_PARTITION_SUBTYPE_DATA_OTA, NULL);
    if (!partition) return NULL;
    otadata = (struct otadata *)(flash + partition->address);
    if (otadata->selected == BLANK) *otadata = (struct otadata){0, {ESP_OTA_IMG_VALID, BLANK}};
    if (access("no-rollback", F_OK) != 0) begin_or_abort_trial();
    running = find_slot(otadata->selected);
    return has_image(running) ? (const char *)flash + running->address + VERSION_AT : NULL;
}

const esp_partition_t *esp_ota_get_running_partition(void) { return running; }

esp_err_t esp_ota_get_state_partition(const esp_partition_t *partition, esp_ota_img_states_t *state) {
    if (partition == &factory) return ESP_FAIL;
    *state = *state_of(partition);
    return ESP_OK;
}

esp_err_t esp_ota_begin(const esp_partition_t *partition, size_t size, esp_ota_handle_t *handle) {
    if (size != OTA_WITH_SEQUENTIAL_WRITES || partition == running) return ESP_ERR_INVALID_ARG;
    /* ESP-IDF allows a second download, but that would leak the first one's handle. */
    if (download.partition || *state_of(running) == ESP_OTA_IMG_PENDING_VERIFY) return ESP_ERR_INVALID_STATE;
    download.partition = partition;
    download.written = 0;
    *handle = 1;
    return ESP_OK;
}

esp_err_t esp_ota_write(esp_ota_handle_t handle, const void *bytes, size_t size) {
    if (!download.partition || download.written + size > download.partition->size) return ESP_ERR_INVALID_ARG;
    uint8_t *place = flash + download.partition->address + download.written;
    memset(place, BLANK, (size + SECTOR - 1) / SECTOR * SECTOR);
    memcpy(place, bytes, size);
    download.written += size;
    return ESP_OK;
}

esp_err_t esp_ota_abort(esp_ota_handle_t handle) {
    if (!download.partition) return ESP_ERR_NOT_FOUND;
    download.partition = NULL;
    return ESP_OK;
}

esp_err_t esp_ota_end(esp_ota_handle_t handle) {
    const bool is_valid = download.partition && has_image(download.partition);
    download.partition = NULL;
    return is_valid ? ESP_OK : ESP_FAIL;
}

esp_err_t esp_ota_set_boot_partition(const esp_partition_t *partition) {
    if (!has_image(partition)) return ESP_FAIL;
    *state_of(partition) = ESP_OTA_IMG_NEW;
    otadata->selected = partition->subtype - ESP_PARTITION_SUBTYPE_APP_OTA_0;
    return ESP_OK;
}

esp_err_t esp_ota_mark_app_valid_cancel_rollback(void) {
    otadata->states[otadata->selected] = ESP_OTA_IMG_VALID;
    return ESP_OK;
}
