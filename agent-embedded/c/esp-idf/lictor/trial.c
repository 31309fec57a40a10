/* Ends a trial that is not confirmed in time. This works without lictor_esp_start, which a bad release may never reach. */
#include "esp_ota_ops.h"
#include "esp_private/system_internal.h"
#include "esp_system.h"
#include "esp_timer.h"
#include "freertos/FreeRTOS.h"
#include "freertos/task.h"
#include "parts.h"

/* Bytes of the task's stack, for reading the partition table and otadata. Without a trial, the task ends at once. */
enum { STACK = 3072 };
/* The task compares the time this often, because the ticks of FreeRTOS stand still in esp_light_sleep_start. */
enum { CHECK_MS = 1000 };
static const int64_t TRIAL_MICROSECONDS = LICTOR_TRIAL_SECONDS * INT64_C(1000000);

bool lictor_esp_is_on_trial(void) {
    esp_ota_img_states_t state;
    return esp_ota_get_state_partition(esp_ota_get_running_partition(), &state) == ESP_OK && state == ESP_OTA_IMG_PENDING_VERIFY;
}

static void end_trial_in_time(void *arg) {
    (void)arg;
    if (lictor_esp_is_on_trial()) {
        while (esp_timer_get_time() < TRIAL_MICROSECONDS) vTaskDelay(pdMS_TO_TICKS(CHECK_MS));
        /* The project may have confirmed an update of its own meanwhile. */
        if (lictor_esp_is_on_trial()) {
            lictor_esp_expect_update();
            /* A log line, or the shutdown handlers of esp_restart, could wait for the task that hangs. */
            esp_restart_noos();
        }
    }
    vTaskDelete(NULL);
}

/* The task has the highest priority, so it runs before app_main, and no task that spins can starve it. The callbacks of
 * esp_timer share one task, which the project could block. CMakeLists.txt links this function by its name. */
__attribute__((constructor)) void lictor_esp_limit_trial(void) {
    if (xTaskCreate(end_trial_in_time, TAG "-trial", STACK, NULL, configMAX_PRIORITIES - 1, NULL) != pdPASS)
        esp_system_abort("no memory for the task that limits a trial");
}
