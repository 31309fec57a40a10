/* The functions of lictor_pico.h. */
#include <stdlib.h>
#include <string.h>

#include "lwip/dhcp.h"
#include "lwip/dns.h"
#include "lwip/netif.h"
#include "parts.h"
#include "pico/time.h"

enum { POLL_MS = 250 };
/* The pause after a failed start. It is long because each attempt logs an error. */
enum { RETRY_MS = 5000 };
/* How long one poll goes on with frames that wait, so that it also returns during a flood. */
enum { BACKLOG_MS = 50 };

/* The host name that the Wi-Fi chip's driver sets, unless the project defines CYW43_HOST_NAME. */
#define DEFAULT_HOST_NAME "PicoW"

static enum { UNUSED, WAITING, RUNNING, ENDED } phase;
static bool is_polling;
static lictor_config config;
static void (*on_started)(void);
static void *memory;
static size_t memory_size;
/* Milliseconds until the agent has more to do, and those for which this poll may sleep. */
static int due_ms, sleep_limit_ms;

static ip4_addr_t to_lwip(const uint8_t ip[4]) {
    ip4_addr_t out;
    memcpy(&out, ip, 4);
    return out;
}

static void set_address(const lictor_network *network) {
    const ip4_addr_t address = to_lwip(network->address);
    const ip4_addr_t netmask = to_lwip(network->netmask);
    const ip4_addr_t gateway = to_lwip(network->gateway);
#if LWIP_DHCP
    dhcp_release_and_stop(netif_default);
#endif
    netif_set_addr(netif_default, &address, &netmask, &gateway);
#if LWIP_DNS
    ip_addr_t dns;
    ip_addr_copy_from_ip4(dns, to_lwip(network->dns));
    dns_setserver(0, &dns);
#endif
}

/* DHCP sends nothing until there is a link, which a driver only notices in a poll. */
static int set_host_name(void) {
#if LWIP_NETIF_HOSTNAME
    static char name[LICTOR_HOST_NAME_SIZE];
    const char *own = netif_get_hostname(netif_default);
    if (own && strcmp(own, DEFAULT_HOST_NAME) != 0) return LICTOR_OK;
    netif_set_hostname(netif_default, name);
    return lictor_host_name(&config, name);
#else
    return LICTOR_OK;
#endif
}

int lictor_pico_second_wifi(lictor_network *network) {
    return lictor_settings_second_wifi(config.settings, config.settings_size, network);
}

static int prepare(void) {
    const uint8_t reset = lictor_pico_reset_reason();
    if (!config.reset) config.reset = reset;
    if (!config.mac) config.mac = lictor_pico_mac();
    if (!config.board) config.board = LICTOR_PICO_BOARD;
#ifdef PICO_PROGRAM_VERSION_STRING
    if (!config.firmware) config.firmware = PICO_PROGRAM_VERSION_STRING;
#endif
    lictor_network network = {0};
    int result = lictor_pico_use_flash(&config);
    if (result == LICTOR_OK) result = lictor_pico_start_updates(&config);
    if (result == LICTOR_OK && config.settings)
        result = lictor_settings_network(config.settings, config.settings_size, &network);
    if (result == LICTOR_OK) result = lictor_pico_network_start(&network);
    if (result != LICTOR_OK) return result;
    if (!netif_default) return lictor_pico_fail(LICTOR_SYSTEM, "the driver of the network has set no default interface");
    if (network.is_static) set_address(&network);
    result = set_host_name();
    if (result != LICTOR_OK) return result;

    const size_t entries = (size_t)config.services + config.checks;
    memory_size = LICTOR_MEMORY(LICTOR_PICO_MEMBERS) + entries * LICTOR_ENTRY_MEMORY;
    memory = malloc(memory_size);
    return memory ? LICTOR_OK : lictor_pico_fail(LICTOR_FULL, "the heap has no room for the agent");
}

/* Returns LICTOR_AGAIN while an address or a socket is missing. lictor_start counts that time as an outage, also without a link. */
static int start_agent(void) {
    static absolute_time_t next_attempt;
    if (!netif_default || !time_reached(next_attempt)) return LICTOR_AGAIN;
    const int result = lictor_start(&config, memory, memory_size);
    if (result != LICTOR_SYSTEM) return result;
    next_attempt = make_timeout_time_ms(RETRY_MS);
    return LICTOR_AGAIN;
}

static int run_agent(void) {
    if (phase == WAITING) {
        due_ms = POLL_MS;
        const int result = start_agent();
        if (result != LICTOR_OK) return result == LICTOR_AGAIN ? LICTOR_OK : result;
        phase = RUNNING;
        if (lictor_pico_has_crashed()) lictor_panicked("pico-sdk");
        lictor_on_restart(lictor_pico_restart, NULL);
        lictor_pico_use_led();
        if (on_started) on_started();
    }
    lictor_pico_blink();
    lictor_pico_note_vitals();
    due_ms = lictor_poll(0);
    return MIN(due_ms, LICTOR_OK);
}

static int step(void) {
    bool has_more = lictor_pico_network_poll(MIN(due_ms, sleep_limit_ms));
    int result = run_agent();
    const absolute_time_t end = make_timeout_time_ms(BACKLOG_MS);
    while (result == LICTOR_OK && has_more && !time_reached(end)) {
        has_more = lictor_pico_network_poll(0);
        result = run_agent();
    }
    return result;
}

int lictor_pico_start(const lictor_config *given, void (*started)(void)) {
    if (phase != UNUSED) return lictor_pico_fail(LICTOR_INVALID, "lictor_pico_start: call it once");
    if (given) config = *given;
    on_started = started;
    lictor_pico_keep_log();
    const int result = lictor_pico_on_stack(prepare);
    phase = result == LICTOR_OK ? WAITING : ENDED;
    if (phase == WAITING) lictor_pico_start_recording();
    return result;
}

int lictor_pico_poll(int wait_ms) {
    if (phase == UNUSED || phase == ENDED) return LICTOR_STOPPED;
    if (is_polling) return lictor_pico_fail(LICTOR_INVALID, "lictor_pico_poll: a callback must not call it");
    if (wait_ms < 0) return lictor_pico_fail(LICTOR_INVALID, "lictor_pico_poll: wait_ms is negative");
    is_polling = true;
    lictor_pico_feed_trial();
    sleep_limit_ms = wait_ms;
    const int result = lictor_pico_on_stack(step);
    is_polling = false;
    if (result != LICTOR_OK) {
        phase = ENDED;
        lictor_pico_stop_recording();
        free(memory);
    }
    return result;
}

int lictor_pico_run(const lictor_config *given, void (*started)(void)) {
    int result = lictor_pico_start(given, started);
    while (result == LICTOR_OK) result = lictor_pico_poll(POLL_MS);
    return result;
}
