/* The driver for a Pico W. It joins the Wi-Fi network of the settings that leads to a server, and joins again whenever it is lost. */
#if !PICO_CYW43_ARCH_POLL
#error "lictor_pico_w needs PICO_BOARD=pico_w, and the SDK's submodule cyw43-driver or PICO_CYW43_DRIVER_PATH"
#else
#include <stdio.h>

#include "parts.h"
#include "pico/cyw43_arch.h"

/* The time for one attempt to join, and for the chip to leave a network. */
enum { ATTEMPT_MS = 15000, LEAVE_MS = 2000 };
/* The time between two readings of the signal. */
enum { SIGNAL_MS = 5000 };

static lictor_network networks[2];
static int chosen;
static enum { IDLE, JOINING, JOINED } state;
static absolute_time_t next_attempt;
/* The failure of each network that was logged last. */
static int logged_statuses[2];

static void log_problem(int index, const char *why) {
    char line[128];
    snprintf(line, sizeof line, "%s: %s", networks[index].wifi, why);
    lictor_pico_fail(LICTOR_AGAIN, line);
}

static void note_failure(void) {
    const int status = cyw43_wifi_link_status(&cyw43_state, CYW43_ITF_STA);
    if (status < 0 && status != logged_statuses[chosen]) {
        const char *why = status == CYW43_LINK_BADAUTH ? "the Wi-Fi network refuses the password"
                          : status == CYW43_LINK_NONET ? "the Wi-Fi network is not in reach"
                                                       : "joining the Wi-Fi network has failed";
        log_problem(chosen, why);
        logged_statuses[chosen] = status;
    }
    chosen = lictor_wifi_choose(status == CYW43_LINK_BADAUTH ? LICTOR_REFUSED : LICTOR_UNKNOWN, networks);
}

static void note_signal(void) {
    static absolute_time_t next;
    if (!time_reached(next)) return;
    next = make_timeout_time_ms(SIGNAL_MS);
    int32_t dbm;
    const bool is_known = state == JOINED && cyw43_wifi_get_rssi(&cyw43_state, &dbm) == 0;
    lictor_set_signal(is_known ? dbm : 0);
}

/* Leaves the network if it leads to no server. */
static void note_link(void) {
    const int joined = chosen;
    state = JOINED;
    logged_statuses[joined] = 0;
    chosen = lictor_wifi_choose(LICTOR_OK, networks);
    if (chosen == joined) return;
    log_problem(joined, "the Wi-Fi network leads to no server: trying the other one");
    cyw43_wifi_leave(&cyw43_state, CYW43_ITF_STA);
    /* The next link must be that of the other network, also if the chip never confirms this. */
    netif_set_link_down(&cyw43_state.netif[CYW43_ITF_STA]);
    state = IDLE;
    next_attempt = make_timeout_time_ms(LEAVE_MS);
}

static void keep_joined(void) {
    if (netif_is_link_up(&cyw43_state.netif[CYW43_ITF_STA])) {
        note_link();
        return;
    }
    if (state == JOINED) {
        chosen = lictor_wifi_choose(LICTOR_AGAIN, networks);
        state = IDLE;
    }
    if (!time_reached(next_attempt)) return;
    if (state == JOINING) note_failure();
    const lictor_network *network = &networks[chosen];
    cyw43_arch_wifi_connect_async(network->wifi, network->password[0] ? network->password : NULL, CYW43_AUTH_WPA2_AES_PSK);
    state = JOINING;
    next_attempt = make_timeout_time_ms(ATTEMPT_MS);
}

int lictor_pico_network_start(const lictor_network *network) {
    /* `lictor device setup` finds the kind of network by this symbol. */
    __asm__(".global _lictor_wifi\n.set _lictor_wifi, 1");
    if (!network->wifi[0]) return lictor_pico_fail(LICTOR_INVALID, "the settings have no Wi-Fi network");
    networks[0] = *network;
    const int result = lictor_pico_second_wifi(&networks[1]);
    if (result != LICTOR_OK) return result;
    const uint32_t country =
        network->country[0] ? CYW43_COUNTRY(network->country[0], network->country[1], 0) : PICO_CYW43_ARCH_DEFAULT_COUNTRY_CODE;
    /* The project may have started the chip, for its LED. */
    if (!cyw43_is_initialized(&cyw43_state) && cyw43_arch_init_with_country(country) != 0)
        return lictor_pico_fail(LICTOR_SYSTEM, "the Wi-Fi chip does not start");
    cyw43_wifi_set_up(&cyw43_state, CYW43_ITF_STA, true, country);
    /* A radio that sleeps answers the probes of other members late. */
    cyw43_wifi_pm(&cyw43_state, cyw43_pm_value(CYW43_NO_POWERSAVE_MODE, 200, 1, 1, 10));
    return LICTOR_OK;
}

bool lictor_pico_network_poll(int wait_ms) {
    keep_joined();
    note_signal();
    cyw43_arch_wait_for_work_until(make_timeout_time_ms((uint32_t)wait_ms));
    /* This takes all frames that wait. */
    cyw43_arch_poll();
    return false;
}
#endif
