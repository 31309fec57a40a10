/* lictor_port_resolve of a port for lwIP, with a resolver and a clock that this file controls. Nothing of lwIP is linked. */
#include <assert.h>
#include <stdio.h>

#include "lictor_port.h"
#include "lwip/dns.h"
#include "lwip/sys.h"

static u32_t now;
static dns_found_callback waiting;
static void *waiting_arg;

u32_t sys_now(void) { return now; }

err_t dns_gethostbyname_addrtype(const char *name, ip_addr_t *ip, dns_found_callback found, void *arg, u8_t type) {
    waiting = found;
    waiting_arg = arg;
    return ERR_INPROGRESS;
}

#if !NO_SYS
sys_prot_t sys_arch_protect(void) { return 0; }
void sys_arch_unprotect(sys_prot_t before) {}
err_t tcpip_try_callback(void (*function)(void *), void *arg) { return function(arg), ERR_OK; }
#endif

/* Ends the look-up with 10.0.0.host, or with a failure if that is 0. */
static void answer(int host) {
    ip_addr_t ip;
    IP_ADDR4(&ip, 10, 0, 0, host);
    waiting("server.lan", host ? &ip : NULL, waiting_arg);
    waiting = NULL;
}

int main(void) {
    uint8_t ip[4];
    for (int late = 0; late < 2; late++) {
        /* The library gives up before the answer comes, and asks again much later. */
        assert(lictor_port_resolve("server.lan", ip) == LICTOR_AGAIN);
        now += 11 * 1000;
        answer(late);
        now += 60 * 1000;
        assert(lictor_port_resolve("server.lan", ip) == LICTOR_AGAIN);

        answer(7);
        now += 400;
        assert(lictor_port_resolve("server.lan", ip) == LICTOR_OK);
        assert(ip[3] == 7);
    }
    puts("all right");
    return 0;
}
