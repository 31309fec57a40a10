/* The port lwip_raw.c with lwIP, on a simulated link with a simulated clock: what it adds for foreign networks. The tests with
 * real routers show that boards return. This one shows what stays as it was. */
#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lictor_port.h"
#include "lwip/dhcp.h"
#include "lwip/dns.h"
#include "lwip/etharp.h"
#include "lwip/inet_chksum.h"
#include "lwip/init.h"
#include "lwip/tcp.h"
#include "lwip/timeouts.h"
#include "netif/ethernet.h"

/* Hosts of 10.0.0.0/24. */
enum { BOARD = 1, SERVICES = 2, DEAD_ROUTER = 250, ROUTER = 254 };
enum { STEP = 20, SECOND = 1000, MINUTE = 60 * SECOND };
/* Offsets in a frame. */
enum { IP = 14, TRANSPORT = 34, BOOTP = 42, OPTIONS = BOOTP + 240 };
enum { DISCOVER = 1, OFFER = 2, ACK = 5, INFORM = 8 };

static const lictor_address server = {{198, 51, 100, 1}, 8304};
static struct netif interface;
static u32_t now;
static int is_dhcp_on = 1, informs, announced_mss;
/* The host that has to answer ARP, and the DHCP message without a reply. */
static uint8_t asked_host, request[OPTIONS + 3];

u32_t sys_now(void) { return now; }
unsigned board_number(void) { return (unsigned)rand(); }
void lictor_port_panic(void) { abort(); }
void say(const char *format, ...) {
    va_list rest;
    va_start(rest, format);
    vfprintf(stderr, format, rest);
    va_end(rest);
}

static void note_syn(const uint8_t *frame, u16_t size) {
    ip4_addr_t from, to;
    struct pbuf *segment = pbuf_alloc(PBUF_RAW, size - TRANSPORT, PBUF_RAM);
    pbuf_take(segment, frame + TRANSPORT, segment->len);
    memcpy(&from, frame + IP + 12, 4);
    memcpy(&to, frame + IP + 16, 4);
    assert(inet_chksum_pseudo(segment, IP_PROTO_TCP, segment->len, &from, &to) == 0);
    pbuf_free(segment);
    announced_mss = frame[TRANSPORT + 22] << 8 | frame[TRANSPORT + 23];
}

static err_t carry(struct netif *from, struct pbuf *bytes) {
    uint8_t frame[1514];
    const u16_t size = pbuf_copy_partial(bytes, frame, sizeof frame, 0);
    (void)from;
    if (frame[13] == 6) {
        if (frame[41] == ROUTER || frame[41] == SERVICES) asked_host = frame[41];
    } else if (frame[IP + 9] == IP_PROTO_TCP) {
        if (frame[TRANSPORT + 13] == 2) note_syn(frame, size);
    } else if (frame[TRANSPORT + 3] == 67) {
        memcpy(request, frame, sizeof request);
        informs += request[OPTIONS + 2] == INFORM;
    }
    return ERR_OK;
}

static void receive(const uint8_t *frame, size_t size) {
    struct pbuf *bytes = pbuf_alloc(PBUF_RAW, (u16_t)size, PBUF_POOL);
    pbuf_take(bytes, frame, (u16_t)size);
    ethernet_input(bytes, &interface);
}

static void answer_arp(uint8_t host) {
    const uint8_t frame[42] = {2, 0, 0, 0, 0, BOARD, 2, 0, 0, 0, 0, host, 8, 6, 0, 1, 8, 0, 6, 4, 0, 2,
                               2, 0, 0, 0, 0, host, 10, 0, 0, host, 2, 0, 0, 0, 0, BOARD, 10, 0, 0, BOARD};
    receive(frame, sizeof frame);
}

/* Replies to the last request with these options. */
static void reply(const uint8_t *options, size_t size) {
    static const uint8_t headers[BOOTP] = {255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 0, SERVICES, 8, 0,
                                           0x45, 0, 0, 0, 0, 0, 0, 0, 64, IP_PROTO_UDP, 0, 0, 10, 0, 0, SERVICES, 255, 255, 255, 255,
                                           0, 67, 0, 68};
    static const uint8_t leased[4] = {10, 0, 0, BOARD};
    uint8_t frame[OPTIONS + 300];
    const u16_t ip_size = lwip_htons(OPTIONS - IP + size), udp_size = lwip_htons(OPTIONS - TRANSPORT + size);
    memcpy(frame, request, OPTIONS);
    memcpy(frame, headers, sizeof headers);
    memcpy(frame + IP + 2, &ip_size, 2);
    memcpy(frame + TRANSPORT + 4, &udp_size, 2);
    const u16_t sum = inet_chksum(frame + IP, TRANSPORT - IP);
    memcpy(frame + IP + 10, &sum, 2);
    frame[BOOTP] = 2;
    memcpy(frame + BOOTP + 16, leased, 4);
    memcpy(frame + OPTIONS, options, size);
    receive(frame, OPTIONS + size);
}

/* The lease lasts for 600 s. */
static void answer_dhcp(int type) {
    const uint8_t options[] = {53, 1, type == DISCOVER ? OFFER : ACK, 54, 4, 10, 0, 0, SERVICES, 51, 4, 0, 0, 2, 88,
                               1, 4, 255, 255, 255, 0, 3, 8, 10, 0, 0, DEAD_ROUTER, 10, 0, 0, ROUTER,
                               6, 12, 10, 0, 0, 3, 10, 0, 0, 4, 10, 0, 0, 5, 15, 3, 'l', 'a', 'n', 255};
    reply(options, sizeof options);
}

static void pass(u32_t span) {
    for (const u32_t end = now + span; now < end; now += STEP) {
        sys_check_timeouts();
        const uint8_t host = asked_host, type = request[OPTIONS + 2];
        asked_host = request[OPTIONS + 2] = 0;
        if (host) answer_arp(host);
        if (type && is_dhcp_on) answer_dhcp(type);
    }
}

static err_t set_up(struct netif *it) {
    static const uint8_t mac[6] = {2, 0, 0, 0, 0, BOARD};
    memcpy(it->hwaddr, mac, it->hwaddr_len = sizeof mac);
    it->mtu = 1500;
    it->flags = NETIF_FLAG_BROADCAST | NETIF_FLAG_ETHARP | NETIF_FLAG_LINK_UP;
    it->output = etharp_output;
    it->linkoutput = carry;
    return ERR_OK;
}

static int router(void) { return ip4_addr4(netif_ip4_gw(&interface)); }

static void the_lease_is_completed_unless_the_firmware_has_its_own_dns_server(void) {
    lictor_name_servers servers;
    uint8_t ip[4] = {0};
    ip_addr_t own;
    assert(lictor_port_name_servers(&servers) == LICTOR_AGAIN && lictor_port_resolve("pi", ip) == LICTOR_AGAIN);
    pass(STEP);
    assert(lictor_port_name_servers(&servers) == LICTOR_OK && informs == 1);
    assert(servers.addresses[2][3] == 5 && servers.search_option == 15 && servers.search_size == 3);

    IP_ADDR4(&own, 10, 0, 0, 53);
    dns_setserver(0, &own);
    assert(lictor_port_name_servers(&servers) == LICTOR_OK);
    assert(servers.addresses[0][3] == 53 && servers.addresses[2][3] == 0);
}

static void a_renewal_does_not_return_to_a_dead_router(void) {
    const int socket = lictor_port_connect(&server);
    for (int step = 0; step < 50; step++) {
        lictor_port_connected(socket);
        pass(100);
    }
    lictor_port_close(socket);
    assert(router() == ROUTER);
    pass(30 * MINUTE);
    assert(router() == ROUTER && dhcp_supplied_address(&interface) && informs == 1);
}

static void only_the_librarys_connections_have_small_segments(void) {
    static const lictor_address neighbour = {{10, 0, 0, SERVICES}, 80};
    ip_addr_t ip;
    const int socket = lictor_port_connect(&server);
    pass(STEP);
    assert(announced_mss == 536);
    announced_mss = 0;
    pass(5 * SECOND);
    assert(announced_mss == 536); /* lwIP has repeated the SYN */

    struct tcp_pcb *firmware = tcp_new();
    IP_ADDR4(&ip, 198, 51, 100, 1);
    tcp_connect(firmware, &ip, server.port, NULL);
    assert(announced_mss == TCP_MSS);
    tcp_close(firmware);
    lictor_port_close(socket);

    announced_mss = 0;
    const int local = lictor_port_connect(&neighbour);
    pass(STEP);
    assert(announced_mss == TCP_MSS);
    lictor_port_close(local);
}

static void the_address_stays_while_dhcp_is_off(void) {
    lictor_port_renew();
    pass(20 * SECOND);
    is_dhcp_on = 0;
    for (int minute = 0; minute < 5; minute++) {
        lictor_port_renew();
        pass(MINUTE);
        assert(ip4_addr4(netif_ip4_addr(&interface)) == BOARD && router() == ROUTER);
    }
    is_dhcp_on = 1;
    pass(2 * MINUTE);
    assert(dhcp_supplied_address(&interface) && router() == ROUTER);
}

static void random_options_do_no_harm(void) {
    static const uint8_t codes[] = {0, 3, 6, 15, 119};
    lictor_name_servers servers;
    lictor_port_name_servers(&servers);
    assert(request[OPTIONS + 2] == INFORM);
    for (int round = 0; round < 20000; round++) {
        uint8_t options[300] = {53, 1, ACK};
        for (size_t at = 3; at < sizeof options; at++) options[at] = rand() % 2 ? codes[rand() % sizeof codes] : rand();
        reply(options, rand() % sizeof options);
        lictor_port_name_servers(&servers);
        assert(servers.search_size <= sizeof servers.search);
    }
}

int main(void) {
    lwip_init();
    netif_set_default(netif_add_noaddr(&interface, NULL, set_up, ethernet_input));
    netif_set_up(&interface);
    dhcp_start(&interface);
    pass(20 * SECOND);
    assert(router() == DEAD_ROUTER && lictor_port_link() == LICTOR_OK);

    the_lease_is_completed_unless_the_firmware_has_its_own_dns_server();
    a_renewal_does_not_return_to_a_dead_router();
    only_the_librarys_connections_have_small_segments();
    the_address_stays_while_dhcp_is_off();
    random_options_do_no_harm();
    netif_set_link_down(&interface);
    assert(lictor_port_link() == LICTOR_AGAIN);
    puts("all right");
    return 0;
}
