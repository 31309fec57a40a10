/* Ends a trial that hangs, or that nobody confirms. Any reset does that.
 *
 * The boot loader starts the watchdog for all firmware. A confirmed one gets it switched off again. On trial, a timer feeds it until
 * the first poll, and the polls from then on, unless the project enables and feeds it itself. */
#include "hardware/watchdog.h"
#include "pico/time.h"
#include "updates.h"

#if PICO_TIME_DEFAULT_ALARM_POOL_DISABLED
#error "Lictor's OTA updates need the default alarm pool, for the timeout of a trial"
#endif

enum { WATCHDOG_MS = 8000, TICK_MS = 1000 };

static repeating_timer_t timer;
static volatile enum { PROJECT, TIMER, POLLS } feeder = PROJECT;

void __real_watchdog_enable(uint32_t delay_ms, bool pause_on_debug);

void __wrap_watchdog_enable(uint32_t delay_ms, bool pause_on_debug) {
    feeder = PROJECT;
    __real_watchdog_enable(delay_ms, pause_on_debug);
}

static bool tick(__unused repeating_timer_t *own) {
    if (time_us_64() >= LICTOR_TRIAL_SECONDS * 1000000ull) lictor_pico_restart_for_update(0);
    if (feeder == TIMER) watchdog_update();
    return true;
}

/* This comes after system.c has read the reason of the reset, and before the project's constructors. */
__attribute__((constructor(102))) static void begin_trial(void) {
    if (!lictor_pico_is_on_trial()) {
        watchdog_disable();
        return;
    }
    __real_watchdog_enable(WATCHDOG_MS, true);
    feeder = TIMER;
    add_repeating_timer_ms(TICK_MS, tick, NULL, &timer);
}

void lictor_pico_feed_trial(void) {
    if (feeder == PROJECT) return;
    feeder = POLLS;
    watchdog_update();
}

void lictor_pico_end_trial(void) {
    cancel_repeating_timer(&timer);
    if (feeder != PROJECT) watchdog_disable();
    feeder = PROJECT;
}
