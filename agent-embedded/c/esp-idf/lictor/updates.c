/* Starts the library's OTA updates. updates.cmake defines LICTOR_ESP_PRODUCT. */
#include "esp_attr.h"
#include "esp_system.h"
#include "freertos/FreeRTOS.h"
#include "freertos/semphr.h"
#include "freertos/task.h"
#include "nvs.h"
#include "parts.h"

#define SLOTS_MARK "lictor slots: esp-idf"
#define RECORD_KEY "updates"

/* `lictor device update` searches the image for both marks. They are one object, so the linker keeps both or neither. */
static const struct {
    lictor_product product;
    char slots[sizeof SLOTS_MARK];
} marks = {LICTOR_PRODUCT(LICTOR_ESP_PRODUCT), SLOTS_MARK};

static RTC_NOINIT_ATTR uint32_t crashes;

/* The arguments of lictor_updates, for the task that calls it. */
struct call {
    const lictor_config *config;
    const lictor_slots *slots;
    SemaphoreHandle_t has_returned;
};

static void restart(void *arg) {
    (void)arg;
    lictor_esp_expect_update();
    esp_restart();
}

static int save(const void *bytes, size_t size, void *arg) {
    (void)arg;
    const esp_err_t error = lictor_esp_store(RECORD_KEY, bytes, size);
    if (error == ESP_OK) return LICTOR_OK;
    lictor_esp_fail(error, "saving the record of updates in NVS");
    return LICTOR_SYSTEM;
}

static esp_err_t load_record(lictor_slots *slots) {
    static char saved[LICTOR_SAVED_SIZE];
    size_t size = sizeof saved;
    const esp_err_t error = lictor_esp_load(RECORD_KEY, saved, &size);
    /* A new record would overwrite a rotated signing key that could not be read. */
    if (error != ESP_OK && error != ESP_ERR_NVS_NOT_FOUND) return lictor_esp_fail(error, "no updates: reading their record from NVS");
    slots->saved = saved;
    slots->saved_size = error == ESP_OK ? size : 0;
    return ESP_OK;
}

static void run_call(void *arg) {
    const struct call *call = arg;
    /* The library logs why it fails. The board then runs without updates, and trial.c ends a trial. */
    lictor_updates(call->config, call->slots);
    xSemaphoreGive(call->has_returned);
    vTaskDelete(NULL);
}

/* lictor_updates takes about 5 KB of stack, and app_main has 3.5 KB by default. */
static void call_on_own_stack(const lictor_config *config, const lictor_slots *slots) {
    static StaticSemaphore_t room;
    struct call call = {config, slots, xSemaphoreCreateBinaryStatic(&room)};
    if (xTaskCreate(run_call, TAG, CONFIG_LICTOR_STACK, &call, CONFIG_LICTOR_PRIORITY, NULL) == pdPASS)
        xSemaphoreTake(call.has_returned, portMAX_DELAY);
    else lictor_esp_fail(ESP_ERR_NO_MEM, "no updates: the start of their task");
}

void lictor_esp_start_updates(const lictor_config *config) {
    lictor_slots slots = {.product = &marks.product, .crashes = &crashes, .restart = restart, .save = save};
    if (!lictor_esp_find_slots(&slots)) {
        lictor_esp_fail(ESP_ERR_NOT_FOUND, "no updates until `idf.py flash`: the partitions ota_0, ota_1 and otadata");
        return;
    }
    if (load_record(&slots) != ESP_OK) return;
    /* The project's own esp_restart is no crash, but gives LICTOR_RESET_SOFTWARE as a panic does. */
    if (esp_reset_reason() == ESP_RST_SW) crashes = 0;
    call_on_own_stack(config, &slots);
}
