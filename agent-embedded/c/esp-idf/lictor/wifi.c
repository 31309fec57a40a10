/* Joins the Wi-Fi network of the settings, and joins it again whenever it is lost. */
#include <string.h>

#include "esp_event.h"
#include "esp_netif.h"
#include "esp_timer.h"
#include "esp_wifi.h"
#include "parts.h"

enum { RETRY_MICROSECONDS = 2 * 1000 * 1000 };

#define TRY(call)                                                     \
    do {                                                              \
        const esp_err_t failure = call;                               \
        if (failure != ESP_OK) return lictor_esp_fail(failure, #call); \
    } while (0)

static esp_timer_handle_t retry;

static void join(void *arg) {
    (void)arg;
    if (esp_wifi_connect() != ESP_OK) esp_timer_start_once(retry, RETRY_MICROSECONDS);
}

static void on_event(void *arg, esp_event_base_t base, int32_t event, void *data) {
    static int logged_reason;
    (void)base;
    if (event == WIFI_EVENT_STA_START) join(arg);
    if (event == WIFI_EVENT_STA_CONNECTED) logged_reason = 0;
    if (event == WIFI_EVENT_STA_DISCONNECTED) {
        const int reason = ((const wifi_event_sta_disconnected_t *)data)->reason;
        if (reason != logged_reason) ESP_LOGW(TAG "-wifi", "no connection: reason %d of wifi_err_reason_t", reason);
        logged_reason = reason;
        esp_timer_start_once(retry, RETRY_MICROSECONDS);
    }
}

static esp_err_t set_address(esp_netif_t *interface, const lictor_network *network) {
    esp_netif_ip_info_t info;
    memcpy(&info.ip.addr, network->address, 4);
    memcpy(&info.netmask.addr, network->netmask, 4);
    memcpy(&info.gw.addr, network->gateway, 4);
    TRY(esp_netif_dhcpc_stop(interface));
    TRY(esp_netif_set_ip_info(interface, &info));
    esp_netif_dns_info_t dns = {.ip.type = ESP_IPADDR_TYPE_V4};
    memcpy(&dns.ip.u_addr.ip4.addr, network->dns, 4);
    if (dns.ip.u_addr.ip4.addr) TRY(esp_netif_set_dns_info(interface, ESP_NETIF_DNS_MAIN, &dns));
    return ESP_OK;
}

esp_err_t lictor_esp_join(const lictor_network *network) {
    const esp_err_t error = esp_event_loop_create_default();
    /* The project may have created it. */
    if (error != ESP_OK && error != ESP_ERR_INVALID_STATE) return lictor_esp_fail(error, "the default event loop");
    esp_netif_t *interface = esp_netif_create_default_wifi_sta();
    if (network->is_static && set_address(interface, network) != ESP_OK) return ESP_FAIL;

    /* These fields need no zero at their end. */
    wifi_config_t station = {0};
    memcpy(station.sta.ssid, network->wifi, sizeof station.sta.ssid);
    memcpy(station.sta.password, network->password, sizeof station.sta.password);
    station.sta.threshold.authmode = network->password[0] ? WIFI_AUTH_WPA2_PSK : WIFI_AUTH_OPEN;
    station.sta.scan_method = WIFI_ALL_CHANNEL_SCAN;

    const wifi_init_config_t driver = WIFI_INIT_CONFIG_DEFAULT();
    const esp_timer_create_args_t timer = {.callback = join, .name = TAG};
    TRY(esp_timer_create(&timer, &retry));
    TRY(esp_wifi_init(&driver));
    TRY(esp_event_handler_register(WIFI_EVENT, ESP_EVENT_ANY_ID, on_event, NULL));
    TRY(esp_wifi_set_storage(WIFI_STORAGE_RAM));
    TRY(esp_wifi_set_mode(WIFI_MODE_STA));
    if (network->country[0] && esp_wifi_set_country_code(network->country, false) != ESP_OK)
        ESP_LOGW(TAG "-wifi", "ESP-IDF refuses the country %s: joining with its default channels", network->country);
    TRY(esp_wifi_set_config(WIFI_IF_STA, &station));
    /* A radio that sleeps answers the probes of other members late. */
    TRY(esp_wifi_set_ps(WIFI_PS_NONE));
    TRY(esp_wifi_start());
    return ESP_OK;
}
