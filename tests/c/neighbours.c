/* The port lwip_raw.c with lwIP, on a simulated link with a simulated clock: what hosts that are switched off cost. */
#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lictor_port.h"
#include "lwip/etharp.h"
#include "lwip/init.h"
#include "lwip/timeouts.h"
#include "netif/ethernet.h"

enum { PRINTER = 9, MEMBERS = 20, HEALTHY = 100, BACKUP = 253, ROUTER = 254 };
enum { STEP = 20, SECOND = 1000, MINUTE = 60 * SECOND };

static struct netif interface;
static u32_t now;
/* For each host of 10.0.0.0/24. `asked` counts broadcasts, and `delivered` the packets that it has got. */
static struct {
    int is_alive, owes_answer, asked, delivered;
} hosts[256];

u32_t sys_now(void) { return now; }
unsigned board_number(void) { return 4; }
void lictor_port_panic(void) { abort(); }
void say(const char *format, ...) {
    va_list rest;
    va_start(rest, format);
    vfprintf(stderr, format, rest);
    va_end(rest);
}

static err_t carry(struct netif *from, struct pbuf *bytes) {
    uint8_t frame[42];
    (void)from;
    pbuf_copy_partial(bytes, frame, sizeof frame, 0);
    if (frame[13] == 6) {
        hosts[frame[41]].asked += frame[0] == 0xff;
        hosts[frame[41]].owes_answer = hosts[frame[41]].is_alive;
    } else {
        hosts[frame[5]].delivered += hosts[frame[5]].is_alive;
    }
    return ERR_OK;
}

static void answer(uint8_t host) {
    const uint8_t frame[42] = {2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, host, 8, 6, 0, 1, 8, 0, 6, 4, 0, 2,
                               2, 0, 0, 0, 0, host, 10, 0, 0, host, 2, 0, 0, 0, 0, 1, 10, 0, 0, 1};
    struct pbuf *bytes = pbuf_alloc(PBUF_RAW, sizeof frame, PBUF_POOL);
    hosts[host].owes_answer = 0;
    pbuf_take(bytes, frame, sizeof frame);
    ethernet_input(bytes, &interface);
}

static void pass(u32_t span) {
    for (const u32_t end = now + span; now < end; now += STEP) {
        sys_check_timeouts();
        for (int host = 0; host < 256; host++) {
            if (hosts[host].owes_answer) answer((uint8_t)host);
        }
    }
}

static err_t set_up(struct netif *it) {
    memcpy(it->hwaddr, (uint8_t[]){2, 0, 0, 0, 0, 1}, it->hwaddr_len = 6);
    it->mtu = 1500;
    it->flags = NETIF_FLAG_BROADCAST | NETIF_FLAG_ETHARP | NETIF_FLAG_LINK_UP;
    it->output = etharp_output;
    it->linkoutput = carry;
    return ERR_OK;
}

static lictor_address address(int host) { return (lictor_address){.ip = {10, 0, 0, (uint8_t)host}, .port = 9100}; }

/* One run of a TCP check. Returns LICTOR_OK if the host is reached within `limit`, and LICTOR_AGAIN after a timeout. */
static int check(int host, u32_t limit) {
    const lictor_address to = address(host);
    hosts[host].delivered = 0;
    const int socket = lictor_port_connect(&to);
    assert(socket >= 0);
    int result = LICTOR_AGAIN;
    for (const u32_t end = now + limit; now <= end && result == LICTOR_AGAIN;) {
        pass(STEP);
        result = hosts[host].delivered ? LICTOR_OK : lictor_port_connected(socket);
    }
    lictor_port_close(socket);
    return result;
}

/* Returns the number of broadcasts for the printer. */
static int miss_the_printer(u32_t span) {
    hosts[PRINTER].asked = 0;
    for (const u32_t end = now + span; now < end; pass(SECOND)) assert(check(PRINTER, 4 * SECOND) == LICTOR_SYSTEM);
    return hosts[PRINTER].asked;
}

static void a_dead_host_fails_soon_causes_few_broadcasts_and_is_found_again(void) {
    assert(check(PRINTER, 6 * SECOND) == LICTOR_SYSTEM);
    assert(miss_the_printer(MINUTE) <= 20);
    assert(miss_the_printer(5 * MINUTE) <= 20);
    hosts[PRINTER].is_alive = 1;
    pass(15 * SECOND);
    assert(check(PRINTER, 4 * SECOND) == LICTOR_OK);
    assert(check(PRINTER, 0) == LICTOR_OK);
}

/* It has answered long ago, and lwIP has forgotten that. */
static void a_host_that_is_rarely_needed_loses_no_packet(void) {
    for (int run = 0; run < 3; run++) {
        assert(check(HEALTHY, 0) == LICTOR_OK);
        pass(6 * MINUTE);
    }
}

/* There are more of them than the ARP table has room for beside the router, and their datagrams would fill lwIP's heap. */
static void dead_members_leave_the_table_and_the_heap_to_the_living(int socket) {
    static const uint8_t datagram[1400];
    const lictor_address server = {.ip = {192, 0, 2, 1}, .port = 8301};
    for (int second = 0; second < 180; second++) {
        if (second == 30) hosts[ROUTER].asked = hosts[ROUTER].delivered = 0;
        for (int host = MEMBERS; host < MEMBERS + ARP_TABLE_SIZE; host++) {
            const lictor_address to = address(host);
            lictor_port_send_to(socket, datagram, sizeof datagram, &to);
        }
        lictor_port_send_to(socket, datagram, sizeof datagram, &server);
        pass(SECOND);
    }
    assert(hosts[ROUTER].delivered == 150);
    assert(hosts[ROUTER].asked == 0);
}

/* As with VRRP, only the ARP message has the new MAC address, and the Ethernet header another one. */
static void a_router_that_announces_a_new_mac_address_gets_the_next_packet(int socket, uint8_t operation, uint8_t mac) {
    const uint8_t frame[42] = {255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 0, 7, 8, 6, 0, 1, 8, 0, 6, 4, 0, operation,
                               2, 0, 0, 0, 0, mac, 10, 0, 0, ROUTER, 0, 0, 0, 0, 0, 0, 10, 0, 0, ROUTER};
    const lictor_address server = {.ip = {192, 0, 2, 1}, .port = 8301};
    struct pbuf *bytes = pbuf_alloc(PBUF_RAW, sizeof frame, PBUF_POOL);
    pbuf_take(bytes, frame, sizeof frame);
    ethernet_input(bytes, &interface);
    hosts[mac].is_alive = 1;
    hosts[mac].delivered = 0;
    lictor_port_send_to(socket, (const uint8_t *)"ping", 4, &server);
    assert(hosts[mac].delivered == 1);
}

int main(void) {
    ip4_addr_t own, mask, router;
    IP4_ADDR(&own, 10, 0, 0, 1);
    IP4_ADDR(&mask, 255, 255, 255, 0);
    IP4_ADDR(&router, 10, 0, 0, ROUTER);
    lwip_init();
    netif_set_default(netif_add(&interface, &own, &mask, &router, NULL, set_up, ethernet_input));
    netif_set_up(&interface);
    hosts[HEALTHY].is_alive = hosts[ROUTER].is_alive = 1;
    const int socket = lictor_port_bind(&(lictor_address){.port = 8301});

    a_dead_host_fails_soon_causes_few_broadcasts_and_is_found_again();
    a_host_that_is_rarely_needed_loses_no_packet();
    dead_members_leave_the_table_and_the_heap_to_the_living(socket);
    a_router_that_announces_a_new_mac_address_gets_the_next_packet(socket, ARP_REQUEST, BACKUP);
    a_router_that_announces_a_new_mac_address_gets_the_next_packet(socket, ARP_REPLY, ROUTER);
    puts("all right");
    return 0;
}
