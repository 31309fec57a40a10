/* A part of both ports for lwIP: it limits what a neighbour that is switched off costs.
 *
 * lwIP broadcasts an ARP request every second for as long as packets go to such a host. Meanwhile the host takes an entry of
 * the ARP table, from a living neighbour if the table is full, and its latest packet stays in lwIP's heap. So after lwIP's
 * first five requests, packets for the host are dropped, and it is asked for less and less often.
 *
 * For that, the port replaces etharp_output as the output function of the default interface, which also serves the
 * firmware's own sockets. Define LICTOR_PLAIN_ARP to prevent that, as firmware with LWIP_HOOK_ETHARP_GET_GW must.
 * lwip_segments.h sees the packets in the same function. */
#ifndef LICTOR_LWIP_NEIGHBOURS_H
#define LICTOR_LWIP_NEIGHBOURS_H
#include "lwip/etharp.h"
#include "lwip/netif.h"
#include "lwip/sys.h"
#include "lwip_segments.h"

#if LWIP_ARP && !defined(LICTOR_PLAIN_ARP) && !defined(LWIP_HOOK_ETHARP_GET_GW)
enum {
    SILENT_NEIGHBOURS = 16,   /* any others are left to lwIP */
    ANSWER_MS = 900,          /* a request counts as unanswered after this time */
    PENDING_MS = 4000,        /* lwIP asks for at least this long, and holds a packet meanwhile */
    LAST_REQUEST_MS = 3000,   /* the last of those requests is not earlier than this */
    LONGEST_PAUSE_MS = 15000, /* the pause between two requests is a quarter of the time without an answer, up to this */
};
/* A neighbour is forgotten after this time without a request. If it has answered, lwIP still knows that until then. */
#define UNUSED_MS (ARP_MAXAGE * 500u)

/* The neighbours that have not answered yet. Other tasks than lwIP's read only `dead`. */
static struct neighbour {
    ip4_addr_t ip; /* 0: the place is free */
    u32_t since, asked;
    volatile u32_t dead; /* the address while connections to it should fail, otherwise 0 */
} silent[SILENT_NEIGHBOURS];

/* The neighbour that gets a packet for `to`, or NULL if that needs no ARP or has no route. */
static const ip4_addr_t *next_hop(const struct netif *interface, const ip4_addr_t *to) {
    if (ip4_addr_isbroadcast(to, interface) || ip4_addr_ismulticast(to)) return NULL;
    if (ip4_addr_netcmp(to, netif_ip4_addr(interface), netif_ip4_netmask(interface)) || ip4_addr_islinklocal(to)) return to;
    return ip4_addr_isany_val(*netif_ip4_gw(interface)) ? NULL : netif_ip4_gw(interface);
}

static int has_answered(struct netif *interface, const ip4_addr_t *ip) {
    struct eth_addr *mac;
    const ip4_addr_t *found;
    return etharp_find_addr(interface, ip, &mac, &found) >= 0;
}

static void forget_answered(struct netif *interface, u32_t now) {
    for (struct neighbour *it = silent; it < silent + SILENT_NEIGHBOURS; it++) {
        if (ip4_addr_isany_val(it->ip)) continue;
        if (now - it->asked < UNUSED_MS && !has_answered(interface, &it->ip)) continue;
        ip4_addr_set_any(&it->ip);
        it->dead = 0;
    }
}

/* Finds or adds a neighbour. NULL: there is no room. */
static struct neighbour *remember(const ip4_addr_t *ip, u32_t now) {
    struct neighbour *place = NULL;
    for (struct neighbour *it = silent; it < silent + SILENT_NEIGHBOURS; it++) {
        if (ip4_addr_cmp(&it->ip, ip)) return it;
        if (ip4_addr_isany_val(it->ip)) place = it;
    }
    if (place) {
        place->ip = *ip;
        place->since = place->asked = now;
    }
    return place;
}

static err_t output_to_neighbour(struct netif *interface, struct pbuf *packet, const ip4_addr_t *to) {
    /* The table belongs to the default interface, which may be another one by now. */
    if (interface != netif_default) return etharp_output(interface, packet, to);
    const u32_t now = sys_now();
    forget_answered(interface, now);
    const ip4_addr_t *hop = next_hop(interface, to);
    if (hop && hop != to) limit_segments(interface, packet);
    struct neighbour *it = hop && !has_answered(interface, hop) ? remember(hop, now) : NULL;
    if (!it || now - it->since < PENDING_MS) return etharp_output(interface, packet, to);

    const u32_t age = now - it->since;
    const u32_t waited = LWIP_MIN(now - it->asked, age - LAST_REQUEST_MS);
    const u32_t pause = LWIP_MIN(age / 4, (u32_t)LONGEST_PAUSE_MS);
    /* Only a recent request counts. After an older one, a connection waits for the answer to the next. */
    const int is_dead = waited >= ANSWER_MS && waited < LWIP_MAX(pause, (u32_t)PENDING_MS);
    it->dead = is_dead ? ip4_addr_get_u32(hop) : 0;
    if (waited >= pause) {
        /* This takes no entry of the ARP table. The answer does. */
        it->asked = now;
        etharp_request(interface, hop);
    }
    return ERR_OK; /* like any packet that is lost */
}

/* Any task may call this, any number of times. */
static void watch_neighbours(void) {
    struct netif *interface = netif_default;
    if (interface && interface->output == etharp_output) interface->output = output_to_neighbour;
}

/* Whether a connection to `to` has no chance, because its neighbour does not answer. Any task may call this. */
static int is_unreachable(const ip4_addr_t *to) {
    const struct netif *interface = netif_default;
    const ip4_addr_t *hop = interface ? next_hop(interface, to) : NULL;
    if (!hop || ip4_addr_isany_val(*hop)) return 0;
    for (const struct neighbour *it = silent; it < silent + SILENT_NEIGHBOURS; it++) {
        if (it->dead == ip4_addr_get_u32(hop)) return 1;
    }
    return 0;
}
#else
static void watch_neighbours(void) {}
static int is_unreachable(const ip4_addr_t *to) { return (void)to, 0; }
#endif
#endif
