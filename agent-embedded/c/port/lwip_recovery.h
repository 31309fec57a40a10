/* A part of both ports for lwIP: the optional functions of lictor_port.h, with which the library finds its way back to a server. */
#ifndef LICTOR_LWIP_RECOVERY_H
#define LICTOR_LWIP_RECOVERY_H
#include <string.h>

#include "lictor_port.h"
#include "lwip/dns.h"
#include "lwip/netif.h"
#include "lwip/sys.h"
#include "lwip_lease.h"
#if !NO_SYS
#include "lwip/tcpip.h"
#endif

/* Only lwIP's resolver knows the names that the firmware has added to it. */
#if LWIP_DNS && !DNS_LOCAL_HOSTLIST && !defined(DNS_LOOKUP_LOCAL_EXTERN) && !defined(LWIP_HOOK_DNS_EXTERNAL_RESOLVE)
#define LICTOR_OWN_RESOLVER 1
#else
#define LICTOR_OWN_RESOLVER 0
#endif

/* Work for lwIP's task. */
enum { TASK_UPDATE = 1, TASK_RENEW = 2 };

#if LWIP_DNS
/* lictor_port_name_servers will soon have its result, so lictor_port_resolve must not begin a look-up without search domains. */
static int awaits_name_servers;
#endif

#if LICTOR_OWN_RESOLVER
/* What lwIP's task has last found for lictor_port_name_servers. */
static lictor_name_servers published_servers;
static int published_result = LICTOR_AGAIN;

static void add_name_server(lictor_name_servers *servers, const void *address) {
    static const uint8_t unused[4] = {0};
    for (size_t at = 0; at < LWIP_ARRAYSIZE(servers->addresses); at++) {
        if (!memcmp(servers->addresses[at], unused, 4)) memcpy(servers->addresses[at], address, 4);
        if (!memcmp(servers->addresses[at], address, 4)) return;
    }
}

static int collect_name_servers(lictor_name_servers *servers) {
    const lictor_name_servers *leased = names_of_lease();
    int has_ipv4 = 0, has_ipv6 = 0;
    if (!leased) return LICTOR_AGAIN;
    *servers = *leased;
    memset(servers->addresses, 0, sizeof servers->addresses);
    for (u8_t at = 0; at < DNS_MAX_SERVERS; at++) {
        const ip_addr_t server = *dns_getserver(at);
        if (ip_addr_isany_val(server)) continue;
        if (IP_IS_V4_VAL(server)) {
            add_name_server(servers, ip_2_ip4(&server));
            has_ipv4 = 1;
        } else {
            has_ipv6 = 1;
        }
    }
    /* Firmware that has chosen its own DNS server does not want those of the lease. */
    if (!memcmp(servers->addresses[0], leased->addresses[0], 4)) {
        for (size_t at = 1; at < LWIP_ARRAYSIZE(leased->addresses); at++) add_name_server(servers, leased->addresses[at]);
    }
    return has_ipv6 && !has_ipv4 ? LICTOR_UNKNOWN : LICTOR_OK;
}

static void publish_name_servers(void) {
    lictor_name_servers servers;
    memset(&servers, 0, sizeof servers);
    const int result = collect_name_servers(&servers);
    SYS_ARCH_LOCKED(published_servers = servers; published_result = result);
}
#else
static void publish_name_servers(void) {}
#endif

static void run_tasks(int tasks) {
    if (tasks & TASK_RENEW) confirm_lease();
    complete_lease();
    publish_name_servers();
}

#if NO_SYS
static void request_task(int task) { run_tasks(task); }
#else
static int requested_tasks, is_callback_queued;

static void run_requested_tasks(void *arg) {
    int tasks;
    (void)arg;
    SYS_ARCH_LOCKED(tasks = requested_tasks; requested_tasks = is_callback_queued = 0);
    run_tasks(tasks);
}

/* If lwIP's queue is full, the task runs with the next one. */
static void request_task(int task) {
    int was_queued;
    SYS_ARCH_LOCKED(was_queued = is_callback_queued; is_callback_queued = 1; requested_tasks |= task);
    if (!was_queued && tcpip_try_callback(run_requested_tasks, NULL) != ERR_OK) SYS_ARCH_SET(is_callback_queued, 0);
}
#endif

/* Without a default interface, nothing is known against the link. */
int lictor_port_link(void) {
    const struct netif *interface = netif_default;
    return !interface || netif_is_link_up(interface) ? LICTOR_OK : LICTOR_AGAIN;
}

void lictor_port_renew(void) { request_task(TASK_RENEW); }

#if LICTOR_OWN_RESOLVER
/* The library calls this 20 times a second during a look-up, so the result may be that of the previous request. */
int lictor_port_name_servers(lictor_name_servers *servers) {
    int result;
    request_task(TASK_UPDATE);
    SYS_ARCH_LOCKED(*servers = published_servers; result = published_result);
    awaits_name_servers = result == LICTOR_AGAIN;
    return result;
}
#endif
#endif
