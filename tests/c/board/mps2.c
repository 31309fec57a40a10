/* FreeRTOS and lwIP's sockets on QEMU's mps2-an386: a Cortex-M4F with a LAN9118. */
#include <string.h>

#include "FreeRTOS.h"
#include "board.h"
#include "lwip/dhcp.h"
#include "lwip/tcpip.h"
#include "task.h"

#define WORD(address) (*(volatile uint32_t *)(address))
#define UART(offset) WORD(0x40004000 + (offset))
#define LAN(offset) WORD(0x40200000 + (offset))
enum { RX_DATA = 0, TX_DATA = 0x20, RX_STATUS = 0x40, TX_STATUS = 0x48, TX_CONFIG = 0x70, RX_COUNTS = 0x7c };
enum { MAC_COMMAND = 0xa4, MAC_DATA = 0xa8, AGENT_WORDS = 3072 };

void board_print(char letter) { UART(0) = (uint8_t)letter; }

void board_lock(void) { vTaskSuspendAll(); }
void board_unlock(void) { xTaskResumeAll(); }

void trial_renew_lease(void) {
    LOCK_TCPIP_CORE();
    dhcp_renew(&board_interface);
    UNLOCK_TCPIP_CORE();
}

void board_send(const uint8_t *frame, size_t size) {
    LAN(TX_DATA) = 3u << 12 | size; /* first and last segment */
    LAN(TX_DATA) = size;
    for (size_t at = 0; at < size; at += 4) LAN(TX_DATA) = *(const uint32_t *)(const void *)(frame + at);
    (void)LAN(TX_STATUS);
}

static void receive(void *arg) {
    static uint32_t frame[2048 / 4];
    for ((void)arg;; vTaskDelay(5)) {
        /* On a busy host, QEMU drops ticks. The board's counter of hundredths does not. */
        const int behind = (int)(10 * WORD(0x40028014) + configINITIAL_TICK_COUNT - xTaskGetTickCount());
        if (behind > 0) xTaskCatchUpTicks(behind);
        while (LAN(RX_COUNTS) >> 16 & 0xff) {
            const size_t size = LAN(RX_STATUS) >> 16 & 0x7ff;
            for (size_t at = 0; at < size; at += 4) frame[at / 4] = LAN(RX_DATA);
            board_received((uint8_t *)frame, size - 4);
        }
    }
}

static void agent(void *arg) {
    while (board_start_agent() == LICTOR_AGAIN) vTaskDelay(100);
    while (lictor_poll(250) >= 0) {}
    say("stack %u", 4 * (unsigned)(AGENT_WORDS - uxTaskGetStackHighWaterMark(NULL)));
    say("stopped");
    vTaskSuspend(arg);
}

static void application(void *arg) {
    TaskHandle_t agent_task;
    tcpip_init(NULL, NULL);
    LOCK_TCPIP_CORE();
    board_network(tcpip_input);
    UNLOCK_TCPIP_CORE();
    xTaskCreate(receive, "receive", 256, arg, 3, NULL);
    xTaskCreate(agent, "lictor", AGENT_WORDS, NULL, 2, &agent_task);
    for (unsigned told = 0;; vTaskDelay(1000)) {
        trial_tick();
        const unsigned used = 4 * (AGENT_WORDS - uxTaskGetStackHighWaterMark(agent_task));
        if (used != told) say("stack %u", used);
        told = used;
    }
}

void vApplicationIdleHook(void) { __asm volatile("wfi"); }
void *_sbrk(int size) { return (void)size, (void *)-1; } /* newlib's printf names it */

extern char data_start[], data_end[], data_source[], bss_end[], stack_top[];
void vPortSVCHandler(void), xPortPendSVHandler(void), xPortSysTickHandler(void);

void reset(void) {
    WORD(0xe000ed88) |= 15u << 20; /* floating point unit */
    memcpy(data_start, data_source, data_end - data_start);
    memset(data_end, 0, bss_end - data_end);
    UART(0x10) = 16, UART(8) = 1;
    LAN(TX_CONFIG) = 2;
    LAN(MAC_DATA) = 12, LAN(MAC_COMMAND) = 1u << 31 | 1; /* send and receive */
    xTaskCreate(application, "main", 1024, NULL, 1, NULL);
    vTaskStartScheduler();
}

__attribute__((section(".first"), used)) static void *const vectors[16] = {
    stack_top, reset, lictor_port_panic, lictor_port_panic, [11] = vPortSVCHandler, [14] = xPortPendSVHandler,
    xPortSysTickHandler};
