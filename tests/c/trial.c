#include "trial.h"

#include <stdio.h>
#include <string.h>

static int health = LICTOR_PASSING, is_flash_broken;

static char erased[TRIAL_RETAINED];
/* The first byte says why the last run has ended. The rest is the ring of the log, which is thus not aligned. */
char *trial_retained = erased;

/* The test then cuts the power. */
static void restart(void *arg) {
    trial_retained[0] = 'r';
    lictor_log(2, arg);
    say("restarting");
}

static void identify(unsigned seconds, void *arg) { say("%s for %u s", (const char *)arg, seconds); }

static int sensor(char *text, size_t size, void *arg) {
    snprintf(text, size, "%s", (const char *)arg);
    return health;
}

/* The log is the flash: the test passes the last of these lines to the next start. */
static int save(const void *bytes, size_t size, void *arg) {
    static char text[2 * LICTOR_SAVED_SIZE + 1];
    (void)arg;
    if (is_flash_broken) return LICTOR_SYSTEM;
    for (size_t at = 0; at < size; at++) snprintf(text + 2 * at, 3, "%02x", ((const uint8_t *)bytes)[at]);
    say_text("saved ", text);
    return LICTOR_OK;
}

static void found(int result, const lictor_address *at, void *arg) {
    const char *name = arg;
    if (at) say("found %s at %d.%d.%d.%d:%d (%d)", name, at->ip[0], at->ip[1], at->ip[2], at->ip[3], at->port, result);
    else say("found no %s (%d)", name, result);
    /* Goes on until the servers are gone. */
    if (!strcmp(name, "mqtt") && result == LICTOR_OK) lictor_find("mqtt", found, "mqtt");
    if (!strcmp(name, "absent")) lictor_find("absent", found, "absent");
}

static int has_value;

/* The value of the watched key is an order. */
static void obey(const char *value, size_t size, void *arg) {
    (void)arg;
    has_value = 1;
    health = value && !strcmp(value, "break") ? LICTOR_CRITICAL : LICTOR_PASSING;
    is_flash_broken = value && !strcmp(value, "spoil");
    say("value %.20s (%d bytes)", value ? value : "none", (int)size);
    if (!value) return;
    if (!strcmp(value, "find")) lictor_find("mqtt", found, "once");
    if (!strcmp(value, "search")) lictor_find("mqtt", found, "mqtt");
    if (!strcmp(value, "miss")) lictor_find("nothing", found, "nothing");
    if (!strcmp(value, "insist")) lictor_find("absent", found, "absent");
    if (!strcmp(value, "renew")) trial_renew_lease();
    if (!strcmp(value, "overflow")) lictor_check_ttl("no-such-service", "lost", 10);
    if (!strcmp(value, "foreign")) lictor_service("vault", 8200, NULL);
    if (!strcmp(value, "remove")) lictor_remove_service("thermo");
    if (!strcmp(value, "crash")) trial_retained[0] = 'p';
    if (!strcmp(value, "leave")) lictor_leave();
}

int trial_start(lictor_config *config, void *memory, size_t size) {
    config->firmware = "1.2.3";
    config->reset = trial_retained[0] == 'r' ? LICTOR_RESET_REQUESTED : LICTOR_RESET_WATCHDOG;
    config->save = save;
    static int has_ring;
    if (!has_ring) has_ring = lictor_log_ring(trial_retained + 1, TRIAL_RETAINED - 1) == LICTOR_OK;
    const int started = lictor_start(config, memory, size);
    if (started != LICTOR_OK) return started;
    if (trial_retained[0] == 'p') lictor_panicked("trial.c:7");
    trial_retained[0] = 0;
    lictor_on_restart(restart, "last \033[2Jwords");
    lictor_on_identify(identify, "blinking");
    lictor_service("thermo", 80, "indoor, c");
    lictor_check("thermo", "sensor", 1, sensor, "21 degrees");
    lictor_check_ttl(NULL, "loop", 120);
    return lictor_watch("order", obey, NULL);
}

void trial_tick(void) {
    static lictor_state told;
    lictor_state now;
    if (lictor_status(&now) != LICTOR_OK) return;
    lictor_report("loop", LICTOR_PASSING, "running");
    /* Repeating the call must not cancel the first read. */
    if (!has_value) lictor_watch("order", obey, NULL);
    if (memcmp(&now, &told, sizeof now))
        say("%d members, %d servers, room for %d, %d unsynced, %d denied", now.members, now.servers, now.room, now.unsynced, now.denied);
    told = now;
}
