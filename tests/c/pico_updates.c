/* The rest of a project for the Pico SDK, behind the callbacks of its page. The test defines VERSION and FAULT for each release. */
#include "hardware/sync.h"
#include "hardware/watchdog.h"

enum { NONE, CRASHES, HANGS, NEVER_STARTS };

/* The compiler must not know it, or it would leave out the library. */
static volatile int fault = FAULT;

static void __attribute__((noinline)) drop_the_sensor(void) { __asm__ volatile("udf #0"); }

static void __attribute__((noinline)) wait_for_the_sensor(void) {
    for (;;) __wfi();
}

size_t lictor_pico_used_stack(void);

static void toggle_valve(unsigned seconds, void *arg) {
    printf("the stack has had %u bytes\n", (unsigned)lictor_pico_used_stack());
    const bool is_open = seconds > 1 ? open_valve() : lictor_delay_restart(0) != LICTOR_OK;
    printf("the valve is %s\n", is_open ? "open" : "closed");
}

static void started_with_valve(void) {
    started();
    lictor_on_identify(toggle_valve, NULL);
}

int main(void) {
    stdio_init_all();
    printf("%s starts\n", VERSION);
    while (fault == NEVER_STARTS) sleep_ms(1000);
    lictor_pico_start(&(lictor_config){.firmware = VERSION}, started_with_valve);
    if (fault == CRASHES) drop_the_sensor();
    for (uint32_t longest_ms = 0;;) {
        const uint64_t before = time_us_64();
        lictor_pico_poll(0);
        const uint32_t ms = (uint32_t)((time_us_64() - before) / 1000);
        if (ms > longest_ms) printf("the longest poll took %lu ms\n", longest_ms = ms);
        if (fault == HANGS) wait_for_the_sensor();
        sleep_ms(5);
    }
}
