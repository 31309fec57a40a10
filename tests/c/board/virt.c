/* lwIP without an operating system on QEMU's RISC-V machine virt, with a virtio network card. */
#include <string.h>

#include "board.h"
#include "lwip/dhcp.h"
#include "lwip/init.h"
#include "lwip/timeouts.h"
#include "netif/ethernet.h"

#define CARD(offset) (*(volatile uint32_t *)(0x10008000 + (offset)))
#define TIME (*(volatile uint64_t *)0x0200bff8)
#define ALARM (*(volatile uint64_t *)0x02004000)
enum { SLOTS = 8, HEADER = 10, RECEIVE = 0, SEND = 1, PAINT = 0x5a };

static volatile struct ring {
    struct { uint32_t address, high, size; uint16_t flags, next; } slots[SLOTS];
    uint16_t offer_flags, offered, offers[SLOTS];
    _Alignas(256) uint16_t done_flags;
    uint16_t done;
    struct { uint32_t slot, size; } results[SLOTS];
} rings[2];
static uint8_t frames[SLOTS + 1][HEADER + 1526];

void board_print(char letter) { *(volatile char *)0x10000000 = letter; }
void board_lock(void) {}
void board_unlock(void) {}
void trial_renew_lease(void) { dhcp_renew(&board_interface); }
u32_t sys_now(void) { return (u32_t)(TIME / 10000); }

static void offer(int number, uint16_t slot, const uint8_t *frame, size_t size) {
    volatile struct ring *ring = &rings[number];
    ring->slots[slot].address = (uint32_t)frame;
    ring->slots[slot].size = size;
    ring->slots[slot].flags = number == RECEIVE ? 2 : 0; /* the card writes */
    ring->offers[ring->offered % SLOTS] = slot;
    __sync_synchronize();
    ring->offered++;
    __sync_synchronize();
    CARD(0x50) = number;
}

void board_send(const uint8_t *frame, size_t size) {
    memcpy(frames[SLOTS] + HEADER, frame, size);
    offer(SEND, 0, frames[SLOTS], HEADER + size);
    while (rings[SEND].done != rings[SEND].offered) {}
}

static void receive(void) {
    static uint16_t taken;
    for (; taken != rings[RECEIVE].done; taken++) {
        __sync_synchronize();
        const uint16_t slot = rings[RECEIVE].results[taken % SLOTS].slot;
        board_received(frames[slot] + HEADER, rings[RECEIVE].results[taken % SLOTS].size - HEADER);
        offer(RECEIVE, slot, frames[slot], sizeof *frames);
    }
}

static void start_card(void) {
    CARD(0x70) = 3, CARD(0x28) = 256; /* a driver is there; size of pages */
    for (int number = 0; number < 2; number++)
        CARD(0x30) = number, CARD(0x38) = SLOTS, CARD(0x3c) = 256, CARD(0x40) = (uint32_t)&rings[number] / 256;
    CARD(0x70) = 7;
    for (uint16_t slot = 0; slot < SLOTS; slot++) offer(RECEIVE, slot, frames[slot], sizeof *frames);
}

extern char data_start[], data_end[], data_source[], bss_end[], stack_bottom[], stack_top[];

static unsigned stack_used(void) {
    const char *deepest = stack_bottom;
    while (*deepest == PAINT) deepest++;
    return (unsigned)(stack_top - deepest);
}

void run(void) {
    memcpy(data_start, data_source, data_end - data_start);
    memset(data_end, 0, bss_end - data_end);
    memset(stack_bottom, PAINT, stack_top - stack_bottom - 256);
    start_card();
    lwip_init();
    board_network(ethernet_input);
    int started = LICTOR_AGAIN;
    unsigned told = 0;
    for (u32_t second = 0;;) {
        receive();
        sys_check_timeouts();
        if (started == LICTOR_AGAIN) started = board_start_agent();
        if (started == LICTOR_OK && lictor_poll(0) < 0) {
            started = LICTOR_STOPPED;
            say("stack %u", stack_used());
            say("stopped");
        }
        if (second != sys_now() / 1000) {
            second = sys_now() / 1000;
            trial_tick();
            if (stack_used() != told) say("stack %u", told = stack_used());
        }
        ALARM = TIME + 50000; /* 5 ms */
        __asm volatile("wfi");
    }
}

/* 128 lets the timer end a wfi. */
__asm(".section .first,\"ax\"\n.globl reset\n.option arch,+zicsr\nreset: la sp, stack_top\n"
      "li t0, 128\ncsrw mie, t0\nj run\n.text");
