/* The system part of the port, and resets. The network part is sockets.c. */
#include <string.h>

#include "esp_attr.h"
#include "esp_netif.h"
#include "esp_random.h"
#include "esp_system.h"
#include "esp_timer.h"
#include "freertos/FreeRTOS.h"
#include "freertos/semphr.h"
#include "parts.h"

/* Values of `mark`: after `lictor device restart`, and after a restart for an update or a rollback. */
enum { REQUESTED = 0x72657175, UPDATE = 0x75706474 };

static SemaphoreHandle_t lock;
#if CONFIG_LICTOR_UPDATES
/* The release in the other slot finds the mark only in RTC memory, where it has the same address. */
static RTC_NOINIT_ATTR uint32_t mark;
#else
static __NOINIT_ATTR uint32_t mark;
#endif

/* Any task may call the library, also before lictor_esp_start. */
__attribute__((constructor)) static void make_lock(void) {
    static StaticSemaphore_t room;
    lock = xSemaphoreCreateMutexStatic(&room);
}

void lictor_port_lock(void) { xSemaphoreTake(lock, portMAX_DELAY); }
void lictor_port_unlock(void) { xSemaphoreGive(lock); }
uint32_t lictor_port_millis(void) { return (uint32_t)(esp_timer_get_time() / 1000); }
void lictor_port_panic(void) { esp_system_abort("a bug in Lictor"); }

int lictor_port_random(uint8_t *bytes, size_t size) {
    esp_fill_random(bytes, size);
    return LICTOR_OK;
}

int lictor_port_address(uint8_t ip[4]) {
    esp_netif_ip_info_t info;
    esp_netif_t *interface = esp_netif_get_default_netif();
    if (!interface || !esp_netif_is_netif_up(interface)) return LICTOR_AGAIN;
    /* The board's own access point, such as ESPHome's fallback, does not lead to the cluster. */
    if (esp_netif_get_flags(interface) & ESP_NETIF_DHCP_SERVER) return LICTOR_AGAIN;
    if (esp_netif_get_ip_info(interface, &info) != ESP_OK || !info.ip.addr) return LICTOR_AGAIN;
    memcpy(ip, &info.ip.addr, 4);
    return LICTOR_OK;
}

void lictor_esp_restart(void *arg) {
    (void)arg;
    mark = REQUESTED;
    esp_restart();
}

void lictor_esp_expect_update(void) { mark = UPDATE; }

uint8_t lictor_esp_reset_reason(void) {
    const bool is_updated = lictor_esp_firmware_is_new() || mark == UPDATE;
    const bool is_requested = mark == REQUESTED;
    mark = 0;
    switch (esp_reset_reason()) {
    case ESP_RST_POWERON:
        return LICTOR_RESET_POWER_ON;
    case ESP_RST_EXT:
    case ESP_RST_USB:
    case ESP_RST_JTAG:
        return LICTOR_RESET_PIN;
    case ESP_RST_BROWNOUT:
    case ESP_RST_PWR_GLITCH:
        return LICTOR_RESET_BROWN_OUT;
    case ESP_RST_INT_WDT:
    case ESP_RST_TASK_WDT:
    case ESP_RST_WDT:
        return LICTOR_RESET_WATCHDOG;
    case ESP_RST_SW:
        return is_updated ? LICTOR_RESET_UPDATE : is_requested ? LICTOR_RESET_REQUESTED : LICTOR_RESET_SOFTWARE;
    case ESP_RST_PANIC:
        return LICTOR_RESET_SOFTWARE;
    default:
        return LICTOR_RESET_UNKNOWN;
    }
}
