/* A part of both ports for lwIP: it completes lwIP's DHCP client (RFC 2131 and 2132).
 *
 * lwIP keeps one router and usually two DNS servers of a lease, and does not request search domains. The lease exists before the
 * library starts, so the port requests those options again with a DHCPINFORM. lwIP owns the UDP port of the reply, so the port
 * puts a function of its own before lwIP's receive callback. That also reads the replies to lwIP's later requests.
 *
 * Everything here runs in lwIP's task. */
#ifndef LICTOR_LWIP_LEASE_H
#define LICTOR_LWIP_LEASE_H
#include <stddef.h>
#include <string.h>

#include "lictor_port.h"
#include "lwip/netif.h"

#if LWIP_DHCP && LWIP_ARP
#include "lwip/dhcp.h"
#include "lwip/etharp.h"
#include "lwip/init.h"
#include "lwip/prot/dhcp.h"
#include "lwip/prot/iana.h"
#include "lwip/sys.h"
#include "lwip/udp.h"

enum { OPTION_DOMAIN_NAME = 15, OPTION_DOMAIN_SEARCH = 119 };
enum {
    ROUTERS = 4,               /* any others are ignored */
    INFORMS = 3,               /* some servers never reply to a DHCPINFORM */
    INFORM_PAUSE_MS = 4000,    /* between two of them (RFC 2131 §4.1) */
    INFORM_WAIT_MS = 500,      /* look-ups wait this long for the reply to the first one */
    SILENT_ROUTER_MS = 3000,   /* a router is given up after this time without a reply to ARP */
    FORGET_SILENCE_MS = 60000, /* after this time, lwIP may have forgotten such a reply */
};

static struct {
    ip4_addr_t address; /* the rest belongs to the lease of this address */
    ip4_addr_t routers[ROUTERS];
    lictor_name_servers names;
    u8_t router_count, informs, has_reply, is_router_silent;
    u32_t inform_id, informed, router_asked;
    udp_recv_fn receive_in_lwip;
} lease;

/* The data of an option in a message. Its size is 0 if the option is missing. */
struct dhcp_span {
    u16_t at, size;
};

static struct dhcp_span find_option(const struct pbuf *message, int code) {
    struct dhcp_span found = {0, 0};
    for (u32_t at = DHCP_OPTIONS_OFS; at + 2 <= message->tot_len;) {
        const int current = pbuf_get_at(message, (u16_t)at);
        const u16_t size = pbuf_get_at(message, (u16_t)(at + 1));
        if (current == DHCP_OPTION_END) break;
        if (current == code && at + 2 + size <= message->tot_len) {
            found.at = (u16_t)(at + 2);
            found.size = size;
            break;
        }
        at += current == DHCP_OPTION_PAD ? 1u : 2u + size;
    }
    return found;
}

/* Copies the start of an option's data, and returns the number of bytes. */
static u8_t copy_option(const struct pbuf *message, int code, void *to, u16_t room) {
    const struct dhcp_span option = find_option(message, code);
    return option.size ? (u8_t)pbuf_copy_partial(message, to, LWIP_MIN(option.size, room), option.at) : 0;
}

/* The place of the current router in the list, or -1 if the firmware has set another one. */
static int current_router(const struct netif *interface) {
    for (int at = 0; at < lease.router_count; at++) {
        if (ip4_addr_cmp(&lease.routers[at], netif_ip4_gw(interface))) return at;
    }
    return -1;
}

static void read_addresses(const struct pbuf *message) {
    lictor_name_servers *names = &lease.names;
    lease.router_count = copy_option(message, DHCP_OPTION_ROUTER, lease.routers, sizeof lease.routers) / 4;
    memset(names->addresses, 0, sizeof names->addresses);
    copy_option(message, DHCP_OPTION_DNS_SERVER, names->addresses, sizeof names->addresses);
}

static void read_search_domains(const struct pbuf *message) {
    lictor_name_servers *names = &lease.names;
    const u8_t code = find_option(message, OPTION_DOMAIN_SEARCH).size ? OPTION_DOMAIN_SEARCH : OPTION_DOMAIN_NAME;
    names->search_size = copy_option(message, code, names->search, sizeof names->search);
    names->search_option = names->search_size ? code : 0;
}

/* lwIP takes the first router of each reply. It must not return to a dead one whenever it renews the lease. */
static void put_current_router_first(const struct netif *interface, struct pbuf *message) {
    if (current_router(interface) <= 0) return;
    pbuf_take_at(message, netif_ip4_gw(interface), 4, find_option(message, DHCP_OPTION_ROUTER).at);
}

static void read_reply(const struct netif *interface, const struct dhcp *client, struct pbuf *message) {
    u8_t type = 0;
    u32_t id = 0, server = ip4_addr_get_u32(ip_2_ip4(&client->server_ip_addr));
    copy_option(message, DHCP_OPTION_MESSAGE_TYPE, &type, 1);
    if (type != DHCP_ACK) return;
    pbuf_copy_partial(message, &id, 4, offsetof(struct dhcp_msg, xid));
    copy_option(message, DHCP_OPTION_SERVER_ID, &server, 4);
    if (lwip_ntohl(id) == client->xid) {
        read_addresses(message);
        put_current_router_first(interface, message);
        lease.informs = lease.has_reply = 0; /* the search domains may have changed too */
    } else if (id == lease.inform_id && server == ip4_addr_get_u32(ip_2_ip4(&client->server_ip_addr))) {
        read_addresses(message);
        read_search_domains(message);
        lease.has_reply = 1;
    }
}

static void on_dhcp_reply(void *arg, struct udp_pcb *udp, struct pbuf *message, const ip_addr_t *from, u16_t port) {
    struct netif *interface = ip_current_input_netif();
    if (interface == netif_default && netif_dhcp_data(interface)) read_reply(interface, netif_dhcp_data(interface), message);
    lease.receive_in_lwip(arg, udp, message, from, port);
}

/* Returns the socket of lwIP's DHCP client, or NULL. lwIP makes a new one whenever the client starts. */
static struct udp_pcb *watch_replies(void) {
    struct udp_pcb *udp = udp_pcbs;
    while (udp && udp->local_port != LWIP_IANA_PORT_DHCP_CLIENT) udp = udp->next;
    if (!udp || !udp->recv) return NULL;
    if (!lease.receive_in_lwip) lease.receive_in_lwip = udp->recv;
    if (udp->recv == lease.receive_in_lwip) udp_recv(udp, on_dhcp_reply, udp->recv_arg);
    return udp;
}

static void send_inform(struct netif *interface, struct udp_pcb *udp) {
    static const u8_t options[] = {
        DHCP_OPTION_MESSAGE_TYPE, 1, DHCP_INFORM,
        DHCP_OPTION_PARAMETER_REQUEST_LIST, 4, DHCP_OPTION_ROUTER, DHCP_OPTION_DNS_SERVER, OPTION_DOMAIN_NAME, OPTION_DOMAIN_SEARCH,
        DHCP_OPTION_END,
    };
    struct pbuf *bytes = pbuf_alloc(PBUF_TRANSPORT, sizeof(struct dhcp_msg), PBUF_RAM);
    lease.informs++;
    lease.informed = sys_now();
    if (!bytes) return;
    struct dhcp_msg *message = bytes->payload;
    memset(message, 0, sizeof *message);
    message->op = DHCP_BOOTREQUEST;
    message->htype = LWIP_IANA_HWTYPE_ETHERNET;
    message->hlen = interface->hwaddr_len;
    /* lwIP ignores the reply, because the ID is not its own. */
    message->xid = lease.inform_id = lwip_htonl(~netif_dhcp_data(interface)->xid);
    ip4_addr_copy(message->ciaddr, *netif_ip4_addr(interface));
    memcpy(message->chaddr, interface->hwaddr, LWIP_MIN(sizeof interface->hwaddr, sizeof message->chaddr));
    message->cookie = PP_HTONL(DHCP_MAGIC_COOKIE);
    memcpy(message->options, options, sizeof options);
    udp_sendto_if(udp, bytes, IP_ADDR_BROADCAST, LWIP_IANA_PORT_DHCP_SERVER, interface);
    pbuf_free(bytes);
}

/* Moves on to the next router of the list, if the current one does not reply to ARP. */
static void check_router(struct netif *interface) {
    struct eth_addr *mac;
    const ip4_addr_t *found;
    const int current = current_router(interface);
    const u32_t silence = sys_now() - lease.router_asked;
    if (lease.router_count < 2 || current < 0 || etharp_find_addr(interface, netif_ip4_gw(interface), &mac, &found) >= 0) {
        lease.is_router_silent = 0;
        return;
    }
    if (lease.is_router_silent && silence < FORGET_SILENCE_MS) {
        if (silence < SILENT_ROUTER_MS) return;
        netif_set_gw(interface, &lease.routers[(current + 1) % lease.router_count]);
    }
    lease.is_router_silent = 1;
    lease.router_asked = sys_now();
    etharp_request(interface, netif_ip4_gw(interface));
}

static int uses_dhcp(struct netif *interface) {
    return interface && netif_dhcp_data(interface) && netif_dhcp_data(interface)->state != DHCP_STATE_OFF;
}

/* Requests what is not known about the lease, and checks the router. Call it while the library tries to reach a host. */
static void complete_lease(void) {
    struct netif *interface = netif_default;
    struct udp_pcb *udp = uses_dhcp(interface) ? watch_replies() : NULL;
    if (!udp || !ip4_addr_cmp(&lease.address, netif_ip4_addr(interface))) {
        memset(&lease.names, 0, sizeof lease.names);
        lease.router_count = lease.informs = lease.has_reply = lease.is_router_silent = 0;
        if (!udp) return;
        lease.address = *netif_ip4_addr(interface);
    }
    if (!netif_is_link_up(interface) || ip4_addr_isany_val(lease.address)) return;
    const int is_due = lease.informs == 0 || (lease.informs < INFORMS && sys_now() - lease.informed >= INFORM_PAUSE_MS);
    if (is_due && !lease.has_reply && dhcp_supplied_address(interface)) send_inform(interface, udp);
    check_router(interface);
}

/* Asks whether the lease still holds. If no server replies, lwIP looks for any server, and keeps the address meanwhile. */
static void confirm_lease(void) {
    struct netif *interface = netif_default;
    if (!uses_dhcp(interface) || !netif_is_link_up(interface)) return;
    watch_replies();
    if (lease.router_count > 1) {
        /* lwIP would send to a dead router for five minutes, until its ARP entry expires. */
        etharp_cleanup_netif(interface);
        lease.is_router_silent = 0; /* its reply may have been in the table */
    } else if (!ip4_addr_isany_val(*netif_ip4_gw(interface))) {
        /* A new router may have the IP address of the old one. */
        etharp_request(interface, netif_ip4_gw(interface));
    }
#if LWIP_DHCP_AUTOIP_COOP
    /* A search for a DHCP server that is off would replace the lease with a link-local address. */
    if (dhcp_supplied_address(interface)) dhcp_renew(interface);
#elif LWIP_VERSION_MAJOR == 2 && LWIP_VERSION_MINOR < 2
    dhcp_network_changed(interface);
#else
    dhcp_network_changed_link_up(interface);
#endif
}

/* The DNS servers and search domains of the lease. NULL: they are about to arrive. */
static inline const lictor_name_servers *names_of_lease(void) {
    const int is_awaited = !lease.has_reply && lease.informs == 1 && sys_now() - lease.informed < INFORM_WAIT_MS;
    return is_awaited ? NULL : &lease.names;
}
#else
static void complete_lease(void) {}
static void confirm_lease(void) {}
static inline const lictor_name_servers *names_of_lease(void) {
    static const lictor_name_servers none = {{{0}}, 0, 0, {0}};
    return &none;
}
#endif
#endif
