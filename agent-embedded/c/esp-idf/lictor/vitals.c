/* The signal, the least free heap, and the deepest use of the task's stack. */
#include "esp_netif.h"
#include "esp_system.h"
#include "esp_timer.h"
#include "esp_wifi.h"
#include "freertos/FreeRTOS.h"
#include "freertos/task.h"
#include "parts.h"

enum { INTERVAL_US = 5 * 1000 * 1000 };

/* A project without Wi-Fi does not get its driver for this call. */
#pragma weak esp_wifi_sta_get_ap_info

/* Also works for a project that joins its network itself. Returns 0 without a signal. */
static int read_signal(void) {
    esp_netif_t *station = esp_netif_get_handle_from_ifkey("WIFI_STA_DEF");
    if (!esp_wifi_sta_get_ap_info || !station || !esp_netif_is_netif_up(station)) return 0;
    wifi_ap_record_t access_point;
    return esp_wifi_sta_get_ap_info(&access_point) == ESP_OK ? access_point.rssi : 0;
}

void lictor_esp_note_vitals(void) {
    static int64_t next;
    static int last_dbm;
    const int64_t now = esp_timer_get_time();
    if (now < next) return;
    next = now + INTERVAL_US;

    /* A project with another radio sets the signal itself. */
    const int dbm = read_signal();
    if (dbm != last_dbm) lictor_set_signal(dbm);
    last_dbm = dbm;
    lictor_note_free_heap(esp_get_minimum_free_heap_size());
    /* In ESP-IDF, FreeRTOS counts bytes. */
    lictor_note_used_stack(CONFIG_LICTOR_STACK - uxTaskGetStackHighWaterMark(NULL));
}
