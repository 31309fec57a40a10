/* The driver for a W5500, with the pins of a W5500-EVB-Pico. The chip only passes frames, in its mode MACRAW. Registers and
 * commands have the names of its data sheet. */
#include <string.h>

#include "hardware/spi.h"
#include "lwip/dhcp.h"
#include "lwip/etharp.h"
#include "lwip/init.h"
#include "lwip/timeouts.h"
#include "netif/ethernet.h"
#include "parts.h"
#include "pico/stdlib.h"

enum { MISO_PIN = 16, SELECT_PIN = 17, CLOCK_PIN = 18, MOSI_PIN = 19, RESET_PIN = 20 };
enum { SPI_HZ = 20 * 1000 * 1000, ANSWER_MS = 20, IDLE_MS = 5, FRAMES_PER_POLL = 4, MTU = 1500 };
/* What the control byte of a transfer selects. Socket n is at SOCKET + n * NEXT_SOCKET. */
enum { COMMON = 0, SOCKET = 1 << 3, TX = 2 << 3, RX = 3 << 3, NEXT_SOCKET = 4 << 3, WRITE = 4 };
enum { SHAR = 0x09, PHYCFGR = 0x2e, VERSIONR = 0x39 };
enum { SN_MR = 0x00, SN_CR = 0x01, SN_IR = 0x02, SN_SR = 0x03, SN_RXBUF_SIZE = 0x1e, SN_TXBUF_SIZE = 0x1f };
enum { SN_TX_WR = 0x24, SN_RX_RSR = 0x26, SN_RX_RD = 0x28 };
enum { VERSION = 4, LNK = 1, MACRAW = 0x04, MFEN = 0x80, SOCK_MACRAW = 0x42, SEND_OK = 0x10, SOCKETS = 8, BUFFER_KB = 16 };
enum { OPEN = 0x01, SEND = 0x20, RECV = 0x40 };

static struct netif interface;
static uint8_t frame[MTU + 18];
/* The chip has done something that it never should, and needs a reset. */
static bool is_confused;

static void transfer(int control, uint16_t address, uint8_t *bytes, size_t size) {
    const uint8_t header[] = {(uint8_t)(address >> 8), (uint8_t)address, (uint8_t)control};
    gpio_put(SELECT_PIN, 0);
    spi_write_blocking(spi0, header, sizeof header);
    if (control & WRITE) spi_write_blocking(spi0, bytes, size);
    else spi_read_blocking(spi0, 0, bytes, size);
    gpio_put(SELECT_PIN, 1);
}

static uint8_t get_byte(int block, uint16_t address) {
    uint8_t byte;
    transfer(block, address, &byte, 1);
    return byte;
}

static uint16_t get_word(int block, uint16_t address) {
    uint8_t bytes[2];
    transfer(block, address, bytes, 2);
    return (uint16_t)(bytes[0] << 8 | bytes[1]);
}

static void set_byte(int block, uint16_t address, uint8_t value) { transfer(block | WRITE, address, &value, 1); }

static void set_word(uint16_t address, uint16_t value) {
    transfer(SOCKET | WRITE, address, (uint8_t[]){(uint8_t)(value >> 8), (uint8_t)value}, 2);
}

/* Waits until these bits of a register of the socket have this value. */
static void await(uint16_t address, uint8_t bits, uint8_t value) {
    const absolute_time_t end = make_timeout_time_ms(ANSWER_MS);
    while (!is_confused && (get_byte(SOCKET, address) & bits) != value) is_confused = time_reached(end);
}

static void command(uint8_t code) {
    set_byte(SOCKET, SN_CR, code);
    await(SN_CR, 0xff, 0);
}

/* Returns whether there is a chip. */
static bool reset_chip(void) {
    gpio_put(RESET_PIN, 0);
    sleep_ms(1);
    gpio_put(RESET_PIN, 1);
    sleep_ms(2);
    is_confused = false;
    if (get_byte(COMMON, VERSIONR) != VERSION) return false;
    transfer(COMMON | WRITE, SHAR, interface.hwaddr, ETH_HWADDR_LEN);
    /* The first socket gets all buffers. */
    for (int socket = SOCKETS - 1; socket >= 0; socket--) {
        set_byte(SOCKET + socket * NEXT_SOCKET, SN_RXBUF_SIZE, socket ? 0 : BUFFER_KB);
        set_byte(SOCKET + socket * NEXT_SOCKET, SN_TXBUF_SIZE, socket ? 0 : BUFFER_KB);
    }
    set_byte(SOCKET, SN_MR, MACRAW | MFEN);
    command(OPEN);
    await(SN_SR, 0xff, SOCK_MACRAW);
    return !is_confused;
}

static err_t send_frame(struct netif *from, struct pbuf *bytes) {
    if (!netif_is_link_up(from) || is_confused) return ERR_IF;
    const uint16_t size = pbuf_copy_partial(bytes, frame, sizeof frame, 0);
    const uint16_t at = get_word(SOCKET, SN_TX_WR);
    transfer(TX | WRITE, at, frame, size);
    set_word(SN_TX_WR, (uint16_t)(at + size));
    command(SEND);
    await(SN_IR, SEND_OK, SEND_OK);
    set_byte(SOCKET, SN_IR, SEND_OK);
    return is_confused ? ERR_IF : ERR_OK;
}

/* Returns whether a frame has waited. In the chip's buffer, each begins with its length, which counts itself. */
static bool receive_frame(void) {
    if (is_confused || get_word(SOCKET, SN_RX_RSR) == 0) return false;
    const uint16_t at = get_word(SOCKET, SN_RX_RD);
    const uint16_t size = (uint16_t)(get_word(RX, at) - 2);
    is_confused = size > sizeof frame;
    if (is_confused) return false;
    transfer(RX, (uint16_t)(at + 2), frame, size);
    set_word(SN_RX_RD, (uint16_t)(at + 2 + size));
    command(RECV);
    struct pbuf *bytes = pbuf_alloc(PBUF_RAW, size, PBUF_POOL);
    if (!bytes) return true;
    pbuf_take(bytes, frame, size);
    if (interface.input(bytes, &interface) != ERR_OK) pbuf_free(bytes);
    return true;
}

static err_t describe(struct netif *it) {
    memcpy(it->hwaddr, lictor_pico_mac(), ETH_HWADDR_LEN);
    it->hwaddr_len = ETH_HWADDR_LEN;
    it->mtu = MTU;
    it->flags = NETIF_FLAG_BROADCAST | NETIF_FLAG_ETHARP | NETIF_FLAG_ETHERNET;
    it->output = etharp_output;
    it->linkoutput = send_frame;
    return ERR_OK;
}

int lictor_pico_network_start(const lictor_network *network) {
    /* `lictor device setup` finds the kind of network by this symbol. */
    __asm__(".global _lictor_ethernet\n.set _lictor_ethernet, 1");
    const uint32_t outputs = 1u << SELECT_PIN | 1u << RESET_PIN;
    if (network->wifi[0]) lictor_port_log(2, "the Wi-Fi network in the settings has no effect with a W5500");
    spi_init(spi0, SPI_HZ);
    gpio_set_function(MISO_PIN, GPIO_FUNC_SPI);
    gpio_set_function(CLOCK_PIN, GPIO_FUNC_SPI);
    gpio_set_function(MOSI_PIN, GPIO_FUNC_SPI);
    gpio_init_mask(outputs);
    gpio_set_mask(outputs);
    gpio_set_dir_out_masked(outputs);
    lwip_init();
    netif_set_default(netif_add_noaddr(&interface, NULL, describe, ethernet_input));
    if (!reset_chip()) return lictor_pico_fail(LICTOR_SYSTEM, "no W5500 answers on GP16 to GP20");
    netif_set_up(&interface);
    return dhcp_start(&interface) == ERR_OK ? LICTOR_OK : lictor_pico_fail(LICTOR_SYSTEM, "lwIP has no room for DHCP");
}

bool lictor_pico_network_poll(int wait_ms) {
    /* A static discharge can make the chip lose its registers. */
    const bool works = (!is_confused && get_byte(SOCKET, SN_SR) == SOCK_MACRAW) || reset_chip();
    if (works && get_byte(COMMON, PHYCFGR) & LNK) netif_set_link_up(&interface);
    else netif_set_link_down(&interface);

    const absolute_time_t end = make_timeout_time_ms((uint32_t)wait_ms);
    while (!time_reached(end) && get_word(SOCKET, SN_RX_RSR) == 0)
        sleep_until(absolute_time_min(end, make_timeout_time_ms(IDLE_MS)));
    /* The port holds only a few datagrams, so the agent must get its turn. */
    int count = 0;
    while (works && count < FRAMES_PER_POLL && receive_frame()) count++;
    sys_check_timeouts();
    return count == FRAMES_PER_POLL;
}
