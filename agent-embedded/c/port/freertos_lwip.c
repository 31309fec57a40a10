/* The system part of the port for FreeRTOS with lwIP. The network part is sockets.c, with -DLICTOR_LWIP.
 * The firmware adds lictor_port_random, lictor_port_log and lictor_port_panic. */
#include <string.h>

#ifdef ESP_PLATFORM
#include "freertos/FreeRTOS.h"
#include "freertos/semphr.h"
#include "freertos/task.h"
#else
#include "FreeRTOS.h"
#include "semphr.h"
#include "task.h"
#endif

#include "lictor_port.h"
#include "lwip/netif.h"
#include "lwip/sys.h"

#if !configUSE_MUTEXES
#error "Lictor needs configUSE_MUTEXES in FreeRTOSConfig.h"
#endif

static SemaphoreHandle_t lock;

static SemaphoreHandle_t new_mutex(void) {
#if configSUPPORT_STATIC_ALLOCATION
    static StaticSemaphore_t room;
    return xSemaphoreCreateMutexStatic(&room);
#else
    return xSemaphoreCreateMutex();
#endif
}

void lictor_port_lock(void) {
    if (!lock) {
        vTaskSuspendAll();
        if (!lock) lock = new_mutex();
        xTaskResumeAll();
        if (!lock) lictor_port_panic();
    }
    /* Without INCLUDE_vTaskSuspend, portMAX_DELAY is a timeout. */
    while (xSemaphoreTake(lock, portMAX_DELAY) != pdTRUE) {}
}

void lictor_port_unlock(void) { xSemaphoreGive(lock); }
uint32_t lictor_port_millis(void) { return sys_now(); }

int lictor_port_address(uint8_t ip[4]) {
    const struct netif *interface = netif_default;
    if (!interface || !netif_is_up(interface)) return LICTOR_AGAIN;
    memcpy(ip, netif_ip4_addr(interface), 4);
    return LICTOR_OK;
}
