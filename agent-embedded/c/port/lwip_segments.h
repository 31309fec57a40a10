/* A part of both ports for lwIP: it keeps the TCP segments of Lictor's connections small, if they pass a router.
 *
 * lwIP has no path MTU discovery, and many tunnels drop large packets without a word. Every path carries 576 bytes (RFC 1122
 * §3.3.3). lwIP has only one TCP_MSS for all connections, so the port lowers the option in the SYN on its way out, which limits the
 * peer, and then the connection's own limit. The firmware's connections are not changed. */
#ifndef LICTOR_LWIP_SEGMENTS_H
#define LICTOR_LWIP_SEGMENTS_H
#include "lictor_port.h"
#include "lwip/netif.h"

#define SMALL_MSS 536

#if TCP_MSS > SMALL_MSS
#include "lwip/priv/tcp_priv.h"
#include "lwip/prot/ip4.h"

/* The local ports of Lictor's TCP sockets. Accepted ones have that of their listener. lwIP's task reads only `port`. */
static struct own_port {
    int socket;
    volatile u16_t port; /* 0: the place is free */
} own_ports[LICTOR_SOCKETS];

static struct own_port *find_own_port(u16_t port) {
    for (struct own_port *it = own_ports; it < own_ports + LICTOR_SOCKETS; it++) {
        if (it->port == port) return it;
    }
    return NULL;
}

/* Call this before the socket connects. */
static inline void add_own_port(int socket, u16_t port) {
    struct own_port *place = find_own_port(0);
    if (!place) return;
    place->socket = socket;
    place->port = port;
}

static inline void remove_own_port(int socket) {
    for (struct own_port *it = own_ports; it < own_ports + LICTOR_SOCKETS; it++) {
        if (it->socket == socket) it->port = 0;
    }
}

/* lwIP writes the MSS as the first option: kind 2, length 4, and the value. */
static inline void lower_announced_mss(struct netif *interface, struct tcp_hdr *tcp) {
    u8_t *option = (u8_t *)tcp + TCP_HLEN;
    const u16_t announced = (u16_t)(option[2] << 8 | option[3]);
    (void)interface;
    if (option[0] != 2 || announced <= SMALL_MSS) return;
    option[2] = SMALL_MSS >> 8;
    option[3] = SMALL_MSS & 0xff;
#if CHECKSUM_GEN_TCP
    IF__NETIF_CHECKSUM_ENABLED(interface, NETIF_CHECKSUM_GEN_TCP) {
        /* The checksum is the complement of a sum with end-around carry (RFC 1624). */
        const u32_t sum = (u32_t)lwip_ntohs(tcp->chksum) + announced - SMALL_MSS;
        tcp->chksum = lwip_htons((u16_t)(sum + (sum >> 16)));
    }
#endif
}

/* Takes each IPv4 packet for a router, in lwIP's task. lwIP has all headers in the first buffer. */
static inline void limit_segments(struct netif *interface, struct pbuf *packet) {
    const struct ip_hdr *ip = packet->payload;
    if (packet->len < IP_HLEN + TCP_HLEN || IPH_HL_BYTES(ip) != IP_HLEN || IPH_PROTO(ip) != IP_PROTO_TCP) return;
    /* The packet may be a fragment, or one that the firmware forwards for another host. */
    if (IPH_OFFSET(ip) & PP_HTONS(IP_OFFMASK) || !ip4_addr_cmp(&ip->src, netif_ip4_addr(interface))) return;
    struct tcp_hdr *tcp = (struct tcp_hdr *)(void *)((u8_t *)packet->payload + IP_HLEN);
    const u16_t port = lwip_ntohs(tcp->src);
    if (!find_own_port(port)) return;
    if (TCPH_FLAGS(tcp) & TCP_SYN && packet->len >= IP_HLEN + TCP_HLEN + 4) lower_announced_mss(interface, tcp);
    /* The peer's SYN sets this limit. lwIP acknowledges that SYN before the library can send data. Later, the limit must not fall
     * below the size of a queued segment. */
    for (struct tcp_pcb *it = tcp_active_pcbs; it; it = it->next) {
        const int is_it = it->local_port == port && it->remote_port == lwip_ntohs(tcp->dest);
        if (is_it && it->mss > SMALL_MSS && it->snd_buf == TCP_SND_BUF) it->mss = SMALL_MSS;
    }
}
#else
static inline void add_own_port(int socket, u16_t port) { (void)socket, (void)port; }
static inline void remove_own_port(int socket) { (void)socket; }
static inline void limit_segments(struct netif *interface, struct pbuf *packet) { (void)interface, (void)packet; }
#endif
#endif
