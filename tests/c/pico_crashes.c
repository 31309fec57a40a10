/* A project for the Pico SDK with a watchdog, which `device identify` makes fail. The duration says how. The test finds lines by
 * their comments. It comes after the callbacks of the guide. */
#include "hardware/exception.h"
#include "hardware/timer.h"
#include "hardware/watchdog.h"

enum { FAULT = 1, PANIC = 2, HANG = 3, FEED_DIRECTLY = 4, TAKE_HANDLERS = 5 };
/* The time for the board's answer to the command. */
enum { DELAY_MS = 2000 };
enum { WATCHDOG_MS = 4000 };

/* It must not move the report. */
static volatile unsigned __uninitialized_ram(calls);
static unsigned order;
static absolute_time_t due;

static void take_order(unsigned seconds, void *arg) {
    order = seconds;
    due = make_timeout_time_ms(DELAY_MS);
}

static bool is_due(unsigned wanted) {
    if (order != wanted || !time_reached(due)) return false;
    order = 0;
    return true;
}

/* The count after each call keeps the compiler from turning the call into a jump. */
__attribute__((noipa)) static void read_register(void) {
    if (is_due(FAULT)) __asm__("udf #1"); /* the fault */
    calls++;
}

__attribute__((noipa)) static void measure(void) {
    read_register(); /* the call before the fault */
    calls++;
}

static int check_bus(char *text, size_t size, void *arg) {
    measure(); /* the callback */
    return LICTOR_PASSING;
}

__attribute__((noipa)) static void wait_for_motor(void) {
    for (;;) __asm__("nop"); /* the hang */
}

static void own_handler(void) {
    printf("the project's handler\n");
    watchdog_reboot(0, 0, 0);
}

__attribute__((noipa)) static void move_door(void) {
    if (is_due(PANIC)) panic("the door is stuck"); /* the panic */
    if (is_due(HANG)) wait_for_motor();            /* the call before the hang */
    calls++;
}

static void feed_directly(void) {
    for (int waited_ms = 0; waited_ms < WATCHDOG_MS + 1000; waited_ms += 100) {
        watchdog_hw->load = WATCHDOG_LOAD_BITS;
        sleep_ms(100);
    }
    printf("the watchdog was fed directly\n");
}

static void take_handlers(void) {
    exception_set_exclusive_handler(SYSTICK_EXCEPTION, own_handler);
    exception_set_exclusive_handler(HARDFAULT_EXCEPTION, own_handler);
    __asm__("udf #1");
}

static void started_with_orders(void) {
    started();
    lictor_check(NULL, "bus", 1, check_bus, NULL);
    lictor_on_identify(take_order, NULL);
}

int main(void) {
    watchdog_enable(WATCHDOG_MS, true);
    stdio_init_all();
    lictor_pico_start(NULL, started_with_orders);
    /* The SDK has the fourth one. */
    for (unsigned alarm = 0; alarm < 3; alarm++) hardware_alarm_claim(alarm);
    while (lictor_pico_poll(250) == LICTOR_OK) {
        watchdog_update();
        move_door(); /* the main loop */
        if (is_due(FEED_DIRECTLY)) feed_directly();
        if (is_due(TAKE_HANDLERS)) take_handlers();
    }
}
