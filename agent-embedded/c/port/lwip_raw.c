/* The port for lwIP 2.1 or later without an operating system (NO_SYS). The main loop calls lictor_poll(0), and lwIP must
 * not run in an interrupt meanwhile. The firmware adds lictor_port_random, lictor_port_log and lictor_port_panic. */
#include <string.h>

#include "lictor_port.h"
#include "lwip/dns.h"
#include "lwip/netif.h"
#include "lwip/sys.h"
#include "lwip/tcp.h"
#include "lwip/udp.h"

/* With lwIP's defaults a device joins, but later connections fail. Add what the firmware itself needs. */
#if !NO_SYS || !LWIP_IPV4 || !LWIP_TCP || !LWIP_UDP
#error "This port of Lictor needs NO_SYS, LWIP_IPV4, LWIP_TCP and LWIP_UDP in lwipopts.h"
#endif
#if !MEMP_MEM_MALLOC && MEMP_NUM_TCP_PCB < 6
#error "Lictor needs MEMP_NUM_TCP_PCB of at least 6 in lwipopts.h"
#endif
#if !MEMP_MEM_MALLOC && MEMP_NUM_UDP_PCB < 2 + LWIP_DHCP + LWIP_DNS
#error "Lictor needs MEMP_NUM_UDP_PCB of at least 2 in lwipopts.h, and one more each for DHCP and DNS"
#endif

#include "lwip_neighbours.h"
#include "lwip_recovery.h"

/* What a socket is. ARRIVED: lwIP has accepted the connection, but the library has not. */
enum { FREE, DATAGRAMS, LISTENER, CONNECTING, ARRIVED, OPEN };
/* Datagrams that can wait for lictor_poll. Each holds buffers of the network driver. */
enum { QUEUE = 6 };

static struct socket {
    uint8_t kind, has_ended;
    int8_t error;
    struct udp_pcb *udp;
    struct tcp_pcb *tcp; /* NULL after an error: lwIP has freed it */
    struct pbuf *unread;
} sockets[LICTOR_SOCKETS];

/* Datagrams of both ports, the oldest first. */
static struct datagram {
    struct socket *to;
    struct pbuf *bytes;
    lictor_address from;
} queue[QUEUE];
static size_t queued;

void lictor_port_lock(void) {}
void lictor_port_unlock(void) {}
uint32_t lictor_port_millis(void) { return sys_now(); }
void lictor_port_wait(const lictor_interest *list, size_t count, int ms) { (void)list, (void)count, (void)ms; }

int lictor_port_address(uint8_t ip[4]) {
    if (!netif_default || !netif_is_up(netif_default)) return LICTOR_AGAIN;
    memcpy(ip, netif_ip4_addr(netif_default), 4);
    return LICTOR_OK;
}

static ip_addr_t to_lwip(const lictor_address *address) {
    ip_addr_t out;
    IP_ADDR4(&out, address->ip[0], address->ip[1], address->ip[2], address->ip[3]);
    return out;
}

static void from_lwip(const ip_addr_t *ip, uint16_t port, lictor_address *out) {
    memcpy(out->ip, ip_2_ip4(ip), 4);
    out->port = port;
}

static int claim(uint8_t kind) {
    watch_neighbours();
    for (int at = 0; at < LICTOR_SOCKETS; at++) {
        if (sockets[at].kind != FREE) continue;
        sockets[at].kind = kind;
        return at;
    }
    return LICTOR_SYSTEM;
}

static int give_up(int socket) {
    lictor_port_close(socket);
    return LICTOR_SYSTEM;
}

static void on_datagram(void *socket, struct udp_pcb *udp, struct pbuf *bytes, const ip_addr_t *ip, u16_t port) {
    (void)udp;
    if (queued == QUEUE) {
        pbuf_free(bytes);
        return;
    }
    queue[queued].to = socket;
    queue[queued].bytes = bytes;
    from_lwip(ip, port, &queue[queued++].from);
}

int lictor_port_bind(const lictor_address *own) {
    const ip_addr_t ip = to_lwip(own);
    const int socket = claim(DATAGRAMS);
    if (socket < 0) return socket;
    struct udp_pcb *udp = sockets[socket].udp = udp_new();
    if (!udp || udp_bind(udp, &ip, own->port) != ERR_OK) return give_up(socket);
    udp_recv(udp, on_datagram, &sockets[socket]);
    return socket;
}

int lictor_port_send_to(int socket, const uint8_t *bytes, size_t size, const lictor_address *to) {
    const ip_addr_t ip = to_lwip(to);
    struct pbuf *copy = pbuf_alloc(PBUF_TRANSPORT, (u16_t)size, PBUF_RAM);
    if (!copy) return LICTOR_AGAIN;
    pbuf_take(copy, bytes, (u16_t)size);
    const err_t error = udp_sendto(sockets[socket].udp, copy, &ip, to->port);
    pbuf_free(copy);
    return error == ERR_OK ? (int)size : LICTOR_AGAIN;
}

int lictor_port_receive_from(int socket, uint8_t *bytes, size_t size, lictor_address *from) {
    for (size_t at = 0; at < queued; at++) {
        if (queue[at].to != &sockets[socket]) continue;
        const int count = pbuf_copy_partial(queue[at].bytes, bytes, (u16_t)size, 0);
        *from = queue[at].from;
        pbuf_free(queue[at].bytes);
        memmove(&queue[at], &queue[at + 1], (--queued - at) * sizeof *queue);
        return count;
    }
    return LICTOR_AGAIN;
}

static err_t on_bytes(void *arg, struct tcp_pcb *tcp, struct pbuf *bytes, err_t error) {
    struct socket *socket = arg;
    (void)tcp, (void)error;
    if (!bytes) socket->has_ended = 1;
    else if (socket->unread) pbuf_cat(socket->unread, bytes);
    else socket->unread = bytes;
    return ERR_OK;
}

static void on_error(void *arg, err_t error) {
    struct socket *socket = arg;
    socket->tcp = NULL;
    socket->error = error == ERR_RST ? LICTOR_REFUSED : LICTOR_SYSTEM;
}

static err_t on_connected(void *socket, struct tcp_pcb *tcp, err_t error) {
    (void)tcp, (void)error;
    ((struct socket *)socket)->kind = OPEN;
    return ERR_OK;
}

static void attach(int socket, struct tcp_pcb *tcp) {
    sockets[socket].tcp = tcp;
    tcp_arg(tcp, &sockets[socket]);
    tcp_recv(tcp, on_bytes);
    tcp_err(tcp, on_error);
    tcp_nagle_disable(tcp);
}

static err_t on_accept(void *arg, struct tcp_pcb *tcp, err_t error) {
    (void)arg;
    const int socket = tcp && error == ERR_OK ? claim(ARRIVED) : LICTOR_SYSTEM;
    if (socket < 0) return ERR_MEM; /* lwIP then aborts the connection */
    attach(socket, tcp);
    return ERR_OK;
}

int lictor_port_listen(const lictor_address *own) {
    const ip_addr_t ip = to_lwip(own);
    const int socket = claim(LISTENER);
    if (socket < 0) return socket;
    struct tcp_pcb *tcp = sockets[socket].tcp = tcp_new();
    if (!tcp) return give_up(socket);
    ip_set_option(tcp, SOF_REUSEADDR);
    if (tcp_bind(tcp, &ip, own->port) != ERR_OK) return give_up(socket);
    tcp = tcp_listen(tcp); /* it replaces the old one only if it succeeds */
    if (!tcp) return give_up(socket);
    sockets[socket].tcp = tcp;
    tcp_accept(tcp, on_accept);
    add_own_port(socket, tcp->local_port);
    return socket;
}

int lictor_port_accept(int listener, lictor_address *from) {
    (void)listener;
    for (int at = 0; at < LICTOR_SOCKETS; at++) {
        if (sockets[at].kind != ARRIVED) continue;
        if (!sockets[at].tcp) return give_up(at);
        sockets[at].kind = OPEN;
        from_lwip(&sockets[at].tcp->remote_ip, sockets[at].tcp->remote_port, from);
        return at;
    }
    return LICTOR_AGAIN;
}

int lictor_port_connect(const lictor_address *to) {
    const ip_addr_t ip = to_lwip(to);
    const int socket = claim(CONNECTING);
    if (socket < 0) return socket;
    struct tcp_pcb *tcp = tcp_new();
    if (!tcp) return give_up(socket);
    attach(socket, tcp);
    if (tcp_bind(tcp, IP4_ADDR_ANY, 0) != ERR_OK) return give_up(socket);
    add_own_port(socket, tcp->local_port);
    return tcp_connect(tcp, &ip, to->port, on_connected) == ERR_OK ? socket : give_up(socket);
}

int lictor_port_connected(int socket) {
    const struct tcp_pcb *tcp = sockets[socket].tcp;
    if (sockets[socket].kind == OPEN) return LICTOR_OK;
    if (!tcp) return sockets[socket].error;
    request_task(TASK_UPDATE);
    return is_unreachable(ip_2_ip4(&tcp->remote_ip)) ? LICTOR_SYSTEM : LICTOR_AGAIN;
}

int lictor_port_send(int socket, const uint8_t *bytes, size_t size) {
    struct tcp_pcb *tcp = sockets[socket].tcp;
    if (!tcp) return sockets[socket].error;
    if (size > tcp_sndbuf(tcp)) size = tcp_sndbuf(tcp);
    const err_t error = tcp_write(tcp, bytes, (u16_t)size, TCP_WRITE_FLAG_COPY);
    tcp_output(tcp);
    return error == ERR_OK ? (int)size : error == ERR_MEM ? LICTOR_AGAIN : LICTOR_SYSTEM;
}

int lictor_port_receive(int number, uint8_t *bytes, size_t size) {
    struct socket *socket = &sockets[number];
    if (!socket->unread) return socket->has_ended ? 0 : socket->tcp ? LICTOR_AGAIN : socket->error;
    const u16_t count = pbuf_copy_partial(socket->unread, bytes, (u16_t)size, 0);
    socket->unread = pbuf_free_header(socket->unread, count);
    if (socket->tcp) tcp_recved(socket->tcp, count);
    return count;
}

void lictor_port_close(int number) {
    struct socket *socket = &sockets[number];
    lictor_address from;
    uint8_t byte;
    while (lictor_port_receive_from(number, &byte, 1, &from) >= 0) {}
    remove_own_port(number);
    if (socket->udp) udp_remove(socket->udp);
    if (socket->unread) pbuf_free(socket->unread);
    if (socket->tcp && socket->kind != LISTENER) {
        tcp_recv(socket->tcp, NULL);
        tcp_err(socket->tcp, NULL);
    }
    if (socket->tcp && tcp_close(socket->tcp) != ERR_OK) tcp_abort(socket->tcp);
    memset(socket, 0, sizeof *socket);
}

#if LWIP_DNS
/* The one look-up that is under way. Its name is only known by a hash, which is also the argument of its callback. */
static struct {
    uintptr_t hash;
    int result;
    ip_addr_t ip;
    u32_t ended;
} look_up;
/* A result that nobody has taken for so long is that of a look-up which the library has given up. */
enum { RESULT_MS = 2000 };

static void on_name(const char *name, const ip_addr_t *ip, void *hash) {
    (void)name;
    if ((uintptr_t)hash != look_up.hash) return;
    look_up.result = ip ? LICTOR_OK : LICTOR_UNKNOWN;
    look_up.ended = sys_now();
    if (ip) look_up.ip = *ip;
}

int lictor_port_resolve(const char *name, uint8_t ip[4]) {
    uintptr_t hash = 5381;
    if (awaits_name_servers) return LICTOR_AGAIN;
    watch_neighbours();
    for (const char *letter = name; *letter; letter++) hash = hash * 33 + (uint8_t)*letter;
    const int is_stale = look_up.result != LICTOR_AGAIN && sys_now() - look_up.ended > RESULT_MS;
    if (hash != look_up.hash || is_stale) {
        const err_t error = dns_gethostbyname_addrtype(name, &look_up.ip, on_name, (void *)hash, LWIP_DNS_ADDRTYPE_IPV4);
        look_up.hash = hash;
        look_up.result = error == ERR_OK ? LICTOR_OK : error == ERR_INPROGRESS ? LICTOR_AGAIN : LICTOR_UNKNOWN;
    }
    if (look_up.result == LICTOR_OK) memcpy(ip, ip_2_ip4(&look_up.ip), 4);
    if (look_up.result != LICTOR_AGAIN) look_up.hash = 0;
    return look_up.result;
}
#else
int lictor_port_resolve(const char *name, uint8_t ip[4]) {
    (void)name, (void)ip;
    lictor_port_log(1, "host names need LWIP_DNS");
    return LICTOR_UNKNOWN;
}
#endif
