#include "board.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "lictor_port.h"
#include "lwip/dhcp.h"
#include "lwip/etharp.h"

/* The emulator loads this at each start, in place of flash and of a generator of random numbers. */
extern const struct {
    uint8_t settings[1024], saved[LICTOR_SAVED_SIZE], entropy[64];
    uint32_t seed;
    uint8_t number; /* the last byte of the MAC address */
} board_input;

static uint8_t board_mac[6] = {2};
struct netif board_interface;

static void print(const char *text) {
    while (*text) board_print(*text++);
}

static void board_line(const char *start, const char *text) {
    board_lock();
    print(start);
    print(text);
    print("\n");
    board_unlock();
}

void say(const char *format, ...) {
    char line[96];
    va_list rest;
    va_start(rest, format);
    vsnprintf(line, sizeof line, format, rest);
    va_end(rest);
    board_line("", line);
}

void say_text(const char *start, const char *text) { board_line(start, text); }
void lictor_port_log(int level, const char *line) { board_line(level < 3 ? "lictor: warning: " : "lictor: ", line); }

int lictor_port_random(uint8_t *bytes, size_t size) {
    static size_t used;
    if (size > sizeof board_input.entropy - used) return LICTOR_SYSTEM;
    memcpy(bytes, board_input.entropy + used, size);
    used += size;
    return LICTOR_OK;
}

void lictor_port_panic(void) {
    print("PANIC\n");
    for (;;) {}
}

unsigned board_number(void) {
    static unsigned last;
    if (!last) last = board_input.seed;
    return (last = last * 1664525u + 1013904223u) >> 8;
}

static err_t send_frame(struct netif *interface, struct pbuf *bytes) {
    static uint32_t frame[1520 / 4];
    (void)interface;
    board_send((uint8_t *)frame, pbuf_copy_partial(bytes, frame, sizeof frame, 0));
    return ERR_OK;
}

static err_t set_up(struct netif *interface) {
    memcpy(interface->hwaddr, board_mac, interface->hwaddr_len = 6);
    interface->mtu = 1500;
    interface->flags = NETIF_FLAG_BROADCAST | NETIF_FLAG_ETHARP | NETIF_FLAG_LINK_UP;
    interface->output = etharp_output;
    interface->linkoutput = send_frame;
    return ERR_OK;
}

void board_network(netif_input_fn input) {
    board_mac[5] = board_input.number;
    netif_set_default(netif_add_noaddr(&board_interface, NULL, set_up, input));
    netif_set_up(&board_interface);
    dhcp_start(&board_interface);
}

void board_received(const uint8_t *frame, size_t size) {
    struct pbuf *bytes = pbuf_alloc(PBUF_RAW, (u16_t)size, PBUF_POOL);
    if (!bytes) return;
    pbuf_take(bytes, frame, (u16_t)size);
    if (board_interface.input(bytes, &board_interface) != ERR_OK) pbuf_free(bytes);
}

int board_start_agent(void) {
    lictor_config config = {.mac = board_mac, .board = BOARD_NAME};
    config.settings = board_input.settings;
    config.settings_size = sizeof board_input.settings;
    config.saved = board_input.saved;
    config.saved_size = sizeof board_input.saved;
    static char memory[LICTOR_MEMORY(16)];
    const int result = trial_start(&config, memory, sizeof memory);
    if (result == LICTOR_OK) say("memory %u", (unsigned)sizeof memory);
    return result;
}
