/* Blinks the board's LED for `lictor device identify`. Without one, the board refuses that command. */
#include "parts.h"
#include "pico/stdlib.h"

#if PICO_CYW43_ARCH_POLL && defined(CYW43_WL_GPIO_LED_PIN)
#include "pico/cyw43_arch.h"

static void set_led(bool is_on) { cyw43_arch_gpio_put(CYW43_WL_GPIO_LED_PIN, is_on); }
#define HAS_LED 1
#elif defined(PICO_DEFAULT_LED_PIN)
#ifndef PICO_DEFAULT_LED_PIN_INVERTED
#define PICO_DEFAULT_LED_PIN_INVERTED 0
#endif

static void set_led(bool is_on) {
    gpio_init(PICO_DEFAULT_LED_PIN);
    gpio_put(PICO_DEFAULT_LED_PIN, is_on != PICO_DEFAULT_LED_PIN_INVERTED);
    gpio_set_dir(PICO_DEFAULT_LED_PIN, GPIO_OUT);
}
#define HAS_LED 1
#endif

#ifdef HAS_LED
enum { BLINK_MS = 200 };

static absolute_time_t until;

static void identify(unsigned seconds, void *arg) {
    (void)arg;
    until = make_timeout_time_ms(seconds * 1000);
}

void lictor_pico_use_led(void) { lictor_on_identify(identify, NULL); }

void lictor_pico_blink(void) {
    static absolute_time_t next;
    static bool is_on;
    if (!time_reached(next) || (!is_on && time_reached(until))) return;
    is_on = !is_on;
    set_led(is_on);
    next = make_timeout_time_ms(BLINK_MS);
}
#else
void lictor_pico_use_led(void) {}
void lictor_pico_blink(void) {}
#endif
