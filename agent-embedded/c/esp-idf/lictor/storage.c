/* The settings in their partition, and what the board keeps in NVS. */
#include <string.h>

#include "esp_app_desc.h"
#include "esp_partition.h"
#include "nvs.h"
#include "parts.h"

#define NAMESPACE "lictor"
enum { SETTINGS_SIZE = 1024 };

#if CONFIG_LICTOR_UPDATES
/* A mapping would also cover otadata, which is in the same 64 KB. ESP-IDF 5.5 then logs an error whenever it reads that. */
static esp_err_t open_settings(const esp_partition_t *partition, const void **settings) {
    static uint8_t copy[SETTINGS_SIZE];
    const esp_err_t error = esp_partition_read(partition, 0, copy, sizeof copy);
    if (error == ESP_OK) *settings = copy;
    return error;
}
#else
static esp_err_t open_settings(const esp_partition_t *partition, const void **settings) {
    esp_partition_mmap_handle_t mapping;
    return esp_partition_mmap(partition, 0, SETTINGS_SIZE, ESP_PARTITION_MMAP_DATA, settings, &mapping);
}
#endif

esp_err_t lictor_esp_find_settings(lictor_config *config) {
    static const void *settings;
    if (!settings) {
        const esp_partition_t *partition =
            esp_partition_find_first(ESP_PARTITION_TYPE_ANY, ESP_PARTITION_SUBTYPE_ANY, CONFIG_LICTOR_PARTITION);
        if (!partition) return lictor_esp_fail(ESP_ERR_NOT_FOUND, "the partition \"" CONFIG_LICTOR_PARTITION "\"");
        const esp_err_t error = open_settings(partition, &settings);
        if (error != ESP_OK) return lictor_esp_fail(error, "the partition \"" CONFIG_LICTOR_PARTITION "\"");
    }
    config->settings = settings;
    config->settings_size = SETTINGS_SIZE;
    return ESP_OK;
}

/* NVS keeps either the old or the new value in a power cut. */
esp_err_t lictor_esp_store(const char *key, const void *bytes, size_t size) {
    nvs_handle_t nvs;
    esp_err_t error = nvs_open(NAMESPACE, NVS_READWRITE, &nvs);
    if (error != ESP_OK) return error;
    error = nvs_set_blob(nvs, key, bytes, size);
    if (error == ESP_OK) error = nvs_commit(nvs);
    nvs_close(nvs);
    return error;
}

esp_err_t lictor_esp_load(const char *key, void *bytes, size_t *size) {
    nvs_handle_t nvs;
    esp_err_t error = nvs_open(NAMESPACE, NVS_READONLY, &nvs);
    if (error != ESP_OK) return error;
    error = nvs_get_blob(nvs, key, bytes, size);
    nvs_close(nvs);
    return error;
}

static int save(const void *bytes, size_t size, void *arg) {
    (void)arg;
    const esp_err_t error = lictor_esp_store("state", bytes, size);
    if (error == ESP_OK) return LICTOR_OK;
    lictor_esp_fail(error, "saving the state in NVS");
    return LICTOR_SYSTEM;
}

esp_err_t lictor_esp_use_nvs(lictor_config *config) {
    static char saved[LICTOR_SAVED_SIZE];
    size_t size = sizeof saved;
    const esp_err_t error = lictor_esp_load("state", saved, &size);
    /* A first start would overwrite the gossip keys that could not be read. */
    if (error != ESP_OK && error != ESP_ERR_NVS_NOT_FOUND) return lictor_esp_fail(error, "reading the state from NVS");
    config->saved = saved;
    config->saved_size = error == ESP_OK ? size : 0;
    config->save = save;
    return ESP_OK;
}

bool lictor_esp_firmware_is_new(void) {
    const uint8_t *own = esp_app_get_description()->app_elf_sha256;
    uint8_t last[8];
    size_t size = sizeof last;
    if (lictor_esp_load("firmware", last, &size) == ESP_OK && memcmp(last, own, sizeof last) == 0) return false;
    /* Otherwise every restart would count as an update. */
    return lictor_esp_store("firmware", own, sizeof last) == ESP_OK;
}
