/* The driver for a Pico W. It joins the Wi-Fi network of the settings, and joins it again whenever it is lost. */
#if !PICO_CYW43_ARCH_POLL
#error "lictor_pico_w needs PICO_BOARD=pico_w, and the SDK's submodule cyw43-driver or PICO_CYW43_DRIVER_PATH"
#else
#include "parts.h"
#include "pico/cyw43_arch.h"

/* Time for one attempt to join. */
enum { ATTEMPT_MS = 15000 };

static lictor_network wanted;

static void keep_joined(void) {
    static absolute_time_t next_attempt;
    static int logged_status;
    if (netif_is_link_up(&cyw43_state.netif[CYW43_ITF_STA])) {
        logged_status = 0;
        return;
    }
    if (!time_reached(next_attempt)) return;
    const int status = cyw43_wifi_link_status(&cyw43_state, CYW43_ITF_STA);
    if (status < 0 && status != logged_status) {
        const char *why = status == CYW43_LINK_BADAUTH ? "the Wi-Fi network refuses the password"
                          : status == CYW43_LINK_NONET ? "the Wi-Fi network is not in reach"
                                                       : "joining the Wi-Fi network has failed";
        lictor_pico_fail(LICTOR_AGAIN, why);
        logged_status = status;
    }
    cyw43_arch_wifi_connect_async(wanted.wifi, wanted.password[0] ? wanted.password : NULL, CYW43_AUTH_WPA2_AES_PSK);
    next_attempt = make_timeout_time_ms(ATTEMPT_MS);
}

int lictor_pico_network_start(const lictor_network *network) {
    /* `lictor device setup` finds the kind of network by this symbol. */
    __asm__(".global _lictor_wifi\n.set _lictor_wifi, 1");
    if (!network->wifi[0]) return lictor_pico_fail(LICTOR_INVALID, "the settings have no Wi-Fi network");
    wanted = *network;
    const uint32_t country =
        wanted.country[0] ? CYW43_COUNTRY(wanted.country[0], wanted.country[1], 0) : PICO_CYW43_ARCH_DEFAULT_COUNTRY_CODE;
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
    cyw43_arch_wait_for_work_until(make_timeout_time_ms((uint32_t)wait_ms));
    /* This takes all frames that wait. */
    cyw43_arch_poll();
    return false;
}
#endif
