/* Joins the Wi-Fi network of the settings that leads to a server, and joins again whenever it is lost. */
#include <string.h>

#include "esp_event.h"
#include "esp_netif.h"
#include "esp_wifi.h"
#include "freertos/FreeRTOS.h"
#include "freertos/task.h"
#include "parts.h"

/* The time between two looks at the radio, the most for one attempt to join, and the pause before the next one. */
enum { LOOK_MS = 250, ATTEMPT_MS = 30000, RETRY_MS = 2000 };
/* Bytes of the task's stack. Most are for its log lines. */
enum { STACK = 4096 };
/* Values of `state`. All others are reasons of wifi_err_reason_t, for which there is no connection. */
enum { JOINING = -1, JOINED = -2 };

/* The host name of a project that has not set one. */
#define DEFAULT_HOST_NAME "espressif"

#define TRY(call)                                                     \
    do {                                                              \
        const esp_err_t failure = call;                               \
        if (failure != ESP_OK) return lictor_esp_fail(failure, #call); \
    } while (0)

static lictor_network networks[2];
static _Atomic int state;

static void on_event(void *arg, esp_event_base_t base, int32_t event, void *data) {
    (void)arg, (void)base;
    if (event == WIFI_EVENT_STA_CONNECTED) state = JOINED;
    if (event == WIFI_EVENT_STA_DISCONNECTED) state = ((const wifi_event_sta_disconnected_t *)data)->reason;
}

static esp_err_t set_network(const lictor_network *network) {
    /* These fields need no zero at their end. */
    wifi_config_t station = {0};
    memcpy(station.sta.ssid, network->wifi, sizeof station.sta.ssid);
    memcpy(station.sta.password, network->password, sizeof station.sta.password);
    station.sta.threshold.authmode = network->password[0] ? WIFI_AUTH_WPA2_PSK : WIFI_AUTH_OPEN;
    station.sta.scan_method = WIFI_ALL_CHANNEL_SCAN;
    return esp_wifi_set_config(WIFI_IF_STA, &station);
}

/* Makes one attempt. Returns JOINED, or the reason for its failure. */
static int join(const lictor_network *network) {
    state = JOINING;
    if (set_network(network) != ESP_OK || esp_wifi_connect() != ESP_OK) return WIFI_REASON_UNSPECIFIED;
    for (int waited_ms = 0; waited_ms < ATTEMPT_MS; waited_ms += LOOK_MS) {
        if (state != JOINING) return state;
        vTaskDelay(pdMS_TO_TICKS(LOOK_MS));
    }
    esp_wifi_disconnect();
    return WIFI_REASON_UNSPECIFIED;
}

/* Returns when the board is no longer in the `joined` network. The result is the network to try next. */
static int remain(int joined) {
    while (state == JOINED) {
        const int next = lictor_wifi_choose(LICTOR_OK, networks);
        if (next != joined) {
            ESP_LOGW(TAG "-wifi", "%s leads to no server: trying %s", networks[joined].wifi, networks[next].wifi);
            esp_wifi_disconnect();
            return next;
        }
        vTaskDelay(pdMS_TO_TICKS(LOOK_MS));
    }
    ESP_LOGW(TAG "-wifi", "no connection: reason %d of wifi_err_reason_t, in %s", state, networks[joined].wifi);
    return lictor_wifi_choose(LICTOR_AGAIN, networks);
}

/* Which of these a wrong password causes depends on the access point. */
static bool is_refusal(int reason) {
    return reason == WIFI_REASON_AUTH_EXPIRE || reason == WIFI_REASON_AUTH_FAIL || reason == WIFI_REASON_ASSOC_FAIL ||
           reason == WIFI_REASON_4WAY_HANDSHAKE_TIMEOUT || reason == WIFI_REASON_HANDSHAKE_TIMEOUT ||
           reason == WIFI_REASON_CONNECTION_FAIL;
}

static void keep_joined(void *arg) {
    (void)arg;
    int chosen = 0;
    int last_results[2] = {JOINED, JOINED};
    for (;;) {
        const int result = join(&networks[chosen]);
        if (result != JOINED && result != last_results[chosen])
            ESP_LOGW(TAG "-wifi", "no connection: reason %d of wifi_err_reason_t, in %s", result, networks[chosen].wifi);
        last_results[chosen] = result;
        if (result == JOINED) chosen = remain(chosen);
        else chosen = lictor_wifi_choose(is_refusal(result) ? LICTOR_REFUSED : LICTOR_UNKNOWN, networks);
        vTaskDelay(pdMS_TO_TICKS(RETRY_MS));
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

static esp_err_t set_host_name(esp_netif_t *interface, const lictor_config *config) {
    char name[LICTOR_HOST_NAME_SIZE];
    if (strcmp(CONFIG_LWIP_LOCAL_HOSTNAME, DEFAULT_HOST_NAME) != 0) return ESP_OK;
    /* lictor_start fails for the same reason, and the project may still need the network. */
    if (lictor_host_name(config, name) != LICTOR_OK) return ESP_OK;
    TRY(esp_netif_set_hostname(interface, name));
    return ESP_OK;
}

esp_err_t lictor_esp_join(const lictor_config *config, const lictor_network *network) {
    networks[0] = *network;
    if (lictor_settings_second_wifi(config->settings, config->settings_size, &networks[1]) != LICTOR_OK)
        return ESP_ERR_INVALID_STATE;
    const esp_err_t error = esp_event_loop_create_default();
    /* The project may have created it. */
    if (error != ESP_OK && error != ESP_ERR_INVALID_STATE) return lictor_esp_fail(error, "the default event loop");
    esp_netif_t *interface = esp_netif_create_default_wifi_sta();
    if (set_host_name(interface, config) != ESP_OK) return ESP_FAIL;
    if (network->is_static && set_address(interface, network) != ESP_OK) return ESP_FAIL;

    const wifi_init_config_t driver = WIFI_INIT_CONFIG_DEFAULT();
    TRY(esp_wifi_init(&driver));
    TRY(esp_event_handler_register(WIFI_EVENT, ESP_EVENT_ANY_ID, on_event, NULL));
    TRY(esp_wifi_set_storage(WIFI_STORAGE_RAM));
    TRY(esp_wifi_set_mode(WIFI_MODE_STA));
    if (network->country[0] && esp_wifi_set_country_code(network->country, false) != ESP_OK)
        ESP_LOGW(TAG "-wifi", "ESP-IDF refuses the country %s: joining with its default channels", network->country);
    TRY(set_network(network));
    /* A radio that sleeps answers the probes of other members late. */
    TRY(esp_wifi_set_ps(WIFI_PS_NONE));
    TRY(esp_wifi_start());
    /* The library's lock may have to be waited for, which the tasks of events and timers must not do. */
    if (xTaskCreate(keep_joined, TAG "-wifi", STACK, NULL, CONFIG_LICTOR_PRIORITY, NULL) == pdPASS) return ESP_OK;
    return lictor_esp_fail(ESP_ERR_NO_MEM, "the start of the task for Wi-Fi");
}
