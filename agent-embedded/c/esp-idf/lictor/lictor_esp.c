/* lictor_esp_start, and its task. */
#include <stdlib.h>

#include "esp_app_desc.h"
#include "esp_mac.h"
#include "esp_netif.h"
#include "esp_system.h"
#include "freertos/FreeRTOS.h"
#include "freertos/task.h"
#include "nvs_flash.h"
#include "parts.h"

enum { POLL_MS = 250 };
/* The pause after a failed start. It is long because each attempt logs an error. */
enum { RETRY_MS = 5000 };

#if CONFIG_LICTOR_UPDATES
#define BOARD LICTOR_ESP_PRODUCT
#else
#define BOARD "esp-idf-" CONFIG_IDF_TARGET
#endif

static lictor_config config;
static void (*on_started)(void);
static void *memory;
static size_t memory_size;

/* Waits for an address and for sockets. Only errors that waiting cannot fix are returned. */
static int start_agent(void) {
    for (;;) {
        const int result = lictor_start(&config, memory, memory_size);
        if (result != LICTOR_AGAIN && result != LICTOR_SYSTEM) return result;
        const int pause_ms = result == LICTOR_AGAIN ? POLL_MS : RETRY_MS;
        vTaskDelay(pdMS_TO_TICKS(pause_ms));
    }
}

static void run(void *arg) {
    (void)arg;
    if (start_agent() == LICTOR_OK) {
        if (esp_reset_reason() == ESP_RST_PANIC) lictor_panicked("esp-idf");
        lictor_on_restart(lictor_esp_restart, NULL);
        lictor_esp_use_led();
        if (on_started) on_started();
        do {
            lictor_esp_note_vitals();
        } while (lictor_poll(POLL_MS) >= 0);
    }
    free(memory);
    vTaskDelete(NULL);
}

static esp_err_t start_network(void) {
    const esp_err_t error = esp_netif_init();
    if (error != ESP_OK) return lictor_esp_fail(error, "esp_netif_init");
#if CONFIG_LICTOR_WIFI
    if (esp_netif_get_nr_of_ifs() == 0) {
        lictor_network network = {0};
        if (config.settings && lictor_settings_network(config.settings, config.settings_size, &network) != LICTOR_OK)
            return ESP_ERR_INVALID_STATE;
        if (network.wifi[0]) return lictor_esp_join(&config, &network);
        ESP_LOGW(TAG, "the settings have no Wi-Fi network: waiting until the project brings up a network");
    }
#endif
    return ESP_OK;
}

/* Fills in what the project has left out, apart from the settings and the saved state. It needs NVS. */
static void complete_config(void) {
    static uint8_t mac[6];
    const uint8_t reset = lictor_esp_reset_reason();
    if (!config.reset) config.reset = reset;
    if (!config.mac && esp_efuse_mac_get_default(mac) == ESP_OK) config.mac = mac;
    if (!config.board) config.board = BOARD;
    if (!config.firmware) config.firmware = esp_app_get_description()->version;
}

/* Prepares all that does not need the network. */
static esp_err_t prepare(void) {
    const esp_err_t settings_error = config.settings || config.join ? ESP_OK : lictor_esp_find_settings(&config);
    /* NVS also has the project's data, so it is never erased here. */
    const esp_err_t nvs_error = nvs_flash_init();
    if (nvs_error != ESP_OK) return lictor_esp_fail(nvs_error, "nvs_flash_init");
    complete_config();
#if CONFIG_LICTOR_UPDATES
    /* A release that finds no settings must roll back, so this comes before their error is returned. */
    lictor_esp_start_updates(&config);
#endif
    if (settings_error != ESP_OK) return settings_error;
    return config.save ? ESP_OK : lictor_esp_use_nvs(&config);
}

esp_err_t lictor_esp_start(const lictor_config *given, void (*started)(void)) {
    static bool was_called;
    if (was_called) return lictor_esp_fail(ESP_ERR_INVALID_STATE, "a second call of lictor_esp_start");
    was_called = true;
    if (given) config = *given;
    on_started = started;
    lictor_esp_keep_log();
#if CONFIG_LICTOR_CRASHES
    lictor_esp_start_recording();
#endif
    esp_err_t error = prepare();
    if (error == ESP_OK) error = start_network();
    if (error != ESP_OK) return error;

    const size_t entries = (size_t)config.services + config.checks;
    memory_size = LICTOR_MEMORY(CONFIG_LICTOR_MEMBERS) + entries * LICTOR_ENTRY_MEMORY;
    memory = malloc(memory_size);
    if (memory && xTaskCreate(run, TAG, CONFIG_LICTOR_STACK, NULL, CONFIG_LICTOR_PRIORITY, NULL) == pdPASS) return ESP_OK;
    free(memory);
    return lictor_esp_fail(ESP_ERR_NO_MEM, "the start of the task");
}

esp_err_t lictor_esp_network(lictor_network *network) {
    lictor_config place = {0};
    const esp_err_t error = lictor_esp_find_settings(&place);
    if (error != ESP_OK) return error;
    return lictor_settings_network(place.settings, place.settings_size, network) == LICTOR_OK ? ESP_OK : ESP_ERR_INVALID_STATE;
}
