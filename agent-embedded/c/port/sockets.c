/* The network part of a port on BSD sockets: those of POSIX, or with -DLICTOR_LWIP those of lwIP 2.1 or later. */
#if !defined(LICTOR_LWIP) && !defined(_DEFAULT_SOURCE)
#define _DEFAULT_SOURCE
#endif
#include <string.h>

#include "lictor_port.h"

#ifdef LICTOR_LWIP
/* Only lwIP knows which errno it sets: its own with LWIP_PROVIDE_ERRNO, as in STM32Cube, or that of the C library. */
#include "lwip/opt.h"
#include "lwip/dns.h"
#include "lwip/errno.h"
#include "lwip/sockets.h"
#include "lwip/tcpip.h"
#ifndef EAGAIN
#include <errno.h>
#endif
#define CALL(name) lwip_##name

/* With lwIP's defaults a device joins, but later connections fail. Add what the firmware itself needs. */
#if !LWIP_SOCKET || !LWIP_SOCKET_POLL || !LWIP_IPV4 || !LWIP_TCP || !LWIP_UDP
#error "Lictor needs LWIP_SOCKET, LWIP_SOCKET_POLL, LWIP_IPV4, LWIP_TCP and LWIP_UDP in lwipopts.h"
#endif
#if MEMP_NUM_NETCONN < 9
#error "Lictor needs MEMP_NUM_NETCONN of at least 9 in lwipopts.h"
#endif
#if !MEMP_MEM_MALLOC && (MEMP_NUM_TCP_PCB < 6 || MEMP_NUM_NETBUF < 6)
#error "Lictor needs MEMP_NUM_TCP_PCB and MEMP_NUM_NETBUF of at least 6 in lwipopts.h"
#endif
#if !MEMP_MEM_MALLOC && MEMP_NUM_UDP_PCB < 2 + LWIP_DHCP + LWIP_DNS
#error "Lictor needs MEMP_NUM_UDP_PCB of at least 2 in lwipopts.h, and one more each for DHCP and DNS"
#endif

#include "lwip_neighbours.h"
#include "lwip_recovery.h"
#else
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>
#define CALL(name) name
#endif

#ifndef MSG_NOSIGNAL
#define MSG_NOSIGNAL 0
#endif

static int failure(int error) {
    if (error == EAGAIN || error == EWOULDBLOCK || error == EINPROGRESS || error == EINTR) return LICTOR_AGAIN;
    /* lwIP reports a refusal as a reset. */
    return error == ECONNREFUSED || error == ECONNRESET ? LICTOR_REFUSED : LICTOR_SYSTEM;
}

static int result(long count) { return count >= 0 ? (int)count : failure(errno); }

static struct sockaddr_in to_sockaddr(const lictor_address *address) {
    struct sockaddr_in out;
    memset(&out, 0, sizeof out);
    out.sin_family = AF_INET;
    out.sin_port = htons(address->port);
    memcpy(&out.sin_addr, address->ip, 4);
    return out;
}

static void from_sockaddr(const struct sockaddr_in *address, lictor_address *out) {
    memcpy(out->ip, &address->sin_addr, 4);
    out->port = ntohs(address->sin_port);
}

static int give_up(int socket) {
    lictor_port_close(socket);
    return LICTOR_SYSTEM;
}

static int prepare(int socket, int type) {
    const int on = 1;
    if (socket < 0) return LICTOR_SYSTEM;
#ifndef LICTOR_LWIP
    fcntl(socket, F_SETFD, FD_CLOEXEC); /* a child process must not keep our ports */
#endif
    /* The library sends small pieces, which must not wait for each other's acknowledgement. */
    if (type == SOCK_STREAM) CALL(setsockopt)(socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    return CALL(fcntl)(socket, F_SETFL, O_NONBLOCK) < 0 ? give_up(socket) : socket;
}

static int open_socket(int type) {
#ifdef LICTOR_LWIP
    watch_neighbours();
#endif
    return prepare(CALL(socket)(AF_INET, type, type == SOCK_STREAM ? IPPROTO_TCP : IPPROTO_UDP), type);
}

/* Keeps the segments of a TCP socket small, because many tunnels drop large packets without a word. Every path carries 576 bytes
 * (RFC 1122 §3.3.3). With lwIP, the socket must be bound. */
static void use_small_segments(int socket) {
#ifdef LICTOR_LWIP
    struct sockaddr_in own;
    socklen_t length = sizeof own;
    if (lwip_getsockname(socket, (struct sockaddr *)&own, &length) == 0) add_own_port(socket, ntohs(own.sin_port));
#elif defined(TCP_MAXSEG)
    const int size = 536;
    setsockopt(socket, IPPROTO_TCP, TCP_MAXSEG, &size, sizeof size);
#endif
    (void)socket;
}

static int bound(int type, const lictor_address *own) {
    const int on = 1;
    const struct sockaddr_in address = to_sockaddr(own);
    const int socket = open_socket(type);
    if (socket < 0) return socket;
    if (type == SOCK_STREAM) CALL(setsockopt)(socket, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    return CALL(bind)(socket, (const struct sockaddr *)&address, sizeof address) < 0 ? give_up(socket) : socket;
}

int lictor_port_bind(const lictor_address *own) { return bound(SOCK_DGRAM, own); }

int lictor_port_listen(const lictor_address *own) {
    const int socket = bound(SOCK_STREAM, own);
    if (socket < 0) return socket;
    use_small_segments(socket);
    return CALL(listen)(socket, 4) < 0 ? give_up(socket) : socket;
}

int lictor_port_send_to(int socket, const uint8_t *bytes, size_t size, const lictor_address *to) {
    const struct sockaddr_in address = to_sockaddr(to);
    return result(CALL(sendto)(socket, bytes, size, 0, (const struct sockaddr *)&address, sizeof address));
}

int lictor_port_receive_from(int socket, uint8_t *bytes, size_t size, lictor_address *from) {
    struct sockaddr_in address;
    socklen_t length = sizeof address;
    const int count = result(CALL(recvfrom)(socket, bytes, size, 0, (struct sockaddr *)&address, &length));
    if (count >= 0) from_sockaddr(&address, from);
    return count;
}

int lictor_port_accept(int socket, lictor_address *from) {
    struct sockaddr_in address;
    socklen_t length = sizeof address;
    const int accepted = result(CALL(accept)(socket, (struct sockaddr *)&address, &length));
    if (accepted < 0) return accepted;
    from_sockaddr(&address, from);
    return prepare(accepted, SOCK_STREAM);
}

static int open_for_connecting(void) {
    const int socket = open_socket(SOCK_STREAM);
#ifdef LICTOR_LWIP
    const lictor_address any = {{0, 0, 0, 0}, 0};
    const struct sockaddr_in own = to_sockaddr(&any);
    if (socket >= 0 && lwip_bind(socket, (const struct sockaddr *)&own, sizeof own) < 0) return give_up(socket);
#endif
    return socket;
}

int lictor_port_connect(const lictor_address *to) {
    const struct sockaddr_in address = to_sockaddr(to);
    const int socket = open_for_connecting();
    if (socket < 0) return socket;
    use_small_segments(socket);
    const int begun = result(CALL(connect)(socket, (const struct sockaddr *)&address, sizeof address));
    return begun == 0 || begun == LICTOR_AGAIN ? socket : give_up(socket);
}

/* The result for a connection that has had no answer yet. An operating system reports a dead neighbour by itself. */
static int unanswered(int socket) {
#ifdef LICTOR_LWIP
    struct sockaddr_in peer;
    socklen_t length = sizeof peer;
    ip4_addr_t ip;
    request_task(TASK_UPDATE);
    if (lwip_getpeername(socket, (struct sockaddr *)&peer, &length) < 0) return LICTOR_AGAIN;
    memcpy(&ip, &peer.sin_addr, 4);
    if (is_unreachable(&ip)) return LICTOR_SYSTEM;
#endif
    (void)socket;
    return LICTOR_AGAIN;
}

int lictor_port_connected(int socket) {
    struct pollfd entry = {.fd = socket, .events = POLLOUT};
    int error = 0;
    socklen_t length = sizeof error;
    if (CALL(poll)(&entry, 1, 0) <= 0) return unanswered(socket);
    if (CALL(getsockopt)(socket, SOL_SOCKET, SO_ERROR, &error, &length) < 0) return LICTOR_SYSTEM;
    return error ? failure(error) : LICTOR_OK;
}

int lictor_port_send(int socket, const uint8_t *bytes, size_t size) {
    return result(CALL(send)(socket, bytes, size, MSG_NOSIGNAL));
}

int lictor_port_receive(int socket, uint8_t *bytes, size_t size) { return result(CALL(recv)(socket, bytes, size, 0)); }

void lictor_port_close(int socket) {
#ifdef LICTOR_LWIP
    remove_own_port(socket);
#endif
    CALL(close)(socket);
}

#ifndef LICTOR_LWIP
static uint32_t number_of(const struct addrinfo *entry) {
    return ntohl(((const struct sockaddr_in *)(const void *)entry->ai_addr)->sin_addr.s_addr);
}

/* This blocks until the name server answers. */
int lictor_port_resolve(const char *name, uint8_t ip[4]) {
    struct addrinfo hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM}, *found;
    if (getaddrinfo(name, NULL, &hints, &found) != 0) return LICTOR_UNKNOWN;
    uint32_t lowest, chosen = number_of(found);
    memcpy(&lowest, ip, 4);
    lowest = ntohl(lowest);
    for (const struct addrinfo *other = found->ai_next; other && lowest; other = other->ai_next) {
        /* The difference wraps around, so the addresses below `lowest` come last. */
        if (number_of(other) - lowest < chosen - lowest) chosen = number_of(other);
    }
    freeaddrinfo(found);
    chosen = htonl(chosen);
    memcpy(ip, &chosen, 4);
    return LICTOR_OK;
}
#elif LWIP_DNS
/* The one look-up. It belongs to lwIP's task while its result is LICTOR_AGAIN. lwip_getaddrinfo would stop the agent for as
 * long as a dead name server is asked. */
static struct {
    char name[128]; /* the longest that the library has; empty after the result was taken */
    int result;
    ip_addr_t ip;
    u32_t ended;
} look_up;
/* A result that nobody has taken for so long is that of a look-up which the library has given up. */
enum { RESULT_MS = 2000 };

static void on_name(const char *name, const ip_addr_t *ip, void *arg) {
    (void)name, (void)arg;
    if (ip) look_up.ip = *ip;
    look_up.ended = sys_now();
    SYS_ARCH_SET(look_up.result, ip ? LICTOR_OK : LICTOR_UNKNOWN);
}

static void begin_look_up(void *arg) {
    ip_addr_t ip;
    const err_t error = dns_gethostbyname_addrtype(look_up.name, &ip, on_name, arg, LWIP_DNS_ADDRTYPE_IPV4);
    if (error != ERR_INPROGRESS) on_name(look_up.name, error == ERR_OK ? &ip : NULL, arg);
}

int lictor_port_resolve(const char *name, uint8_t ip[4]) {
    int found;
    if (awaits_name_servers) return LICTOR_AGAIN;
    SYS_ARCH_GET(look_up.result, found);
    if (found == LICTOR_AGAIN) return found;
    if (!*name || strlen(name) >= sizeof look_up.name) return LICTOR_UNKNOWN;
    if (!strcmp(name, look_up.name) && sys_now() - look_up.ended <= RESULT_MS) {
        look_up.name[0] = 0;
        if (found == LICTOR_OK) memcpy(ip, ip_2_ip4(&look_up.ip), 4);
        return found;
    }
    watch_neighbours();
    strcpy(look_up.name, name);
    look_up.result = LICTOR_AGAIN;
    if (tcpip_try_callback(begin_look_up, NULL) != ERR_OK) {
        /* The next call tries again. */
        look_up.name[0] = 0;
        look_up.result = LICTOR_UNKNOWN;
    }
    return LICTOR_AGAIN;
}
#else
int lictor_port_resolve(const char *name, uint8_t ip[4]) {
    (void)name, (void)ip;
    lictor_port_log(1, "host names need LWIP_DNS");
    return LICTOR_UNKNOWN;
}
#endif

void lictor_port_wait(const lictor_interest *list, size_t count, int ms) {
    struct pollfd entries[LICTOR_SOCKETS];
    for (size_t at = 0; at < count; at++) {
        entries[at].fd = list[at].socket;
        entries[at].events = entries[at].revents = 0;
        if (list[at].wants & LICTOR_READ) entries[at].events |= POLLIN;
        if (list[at].wants & LICTOR_WRITE) entries[at].events |= POLLOUT;
    }
    /* lwIP refuses an empty list unless it is NULL. */
    CALL(poll)(count ? entries : NULL, (nfds_t)count, ms);
}
