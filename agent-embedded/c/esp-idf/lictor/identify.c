/* Blinks the LED of CONFIG_LICTOR_LED for `lictor device identify`. Without one, the board refuses that command. */
#include "driver/gpio.h"
#include "esp_timer.h"
#include "parts.h"

#if CONFIG_LICTOR_LED >= 0
enum { BLINK_MICROSECONDS = 125 * 1000 };

static esp_timer_handle_t timer;
static volatile uint32_t until_ms;

static void blink(void *arg) {
    static bool is_high;
    (void)arg;
    if ((int32_t)(until_ms - lictor_port_millis()) > 0) {
        is_high = !is_high;
        gpio_set_direction(CONFIG_LICTOR_LED, GPIO_MODE_OUTPUT);
        gpio_set_level(CONFIG_LICTOR_LED, is_high);
        esp_timer_start_once(timer, BLINK_MICROSECONDS);
    } else {
        /* An input leaves the LED dark, whichever way it is wired. */
        gpio_set_direction(CONFIG_LICTOR_LED, GPIO_MODE_INPUT);
    }
}

static void identify(unsigned seconds, void *arg) {
    (void)arg;
    until_ms = lictor_port_millis() + seconds * 1000;
    /* This fails if the LED blinks already, and then goes on. */
    esp_timer_start_once(timer, BLINK_MICROSECONDS);
}

void lictor_esp_use_led(void) {
    const esp_timer_create_args_t arguments = {.callback = blink, .name = TAG};
    esp_err_t error = GPIO_IS_VALID_OUTPUT_GPIO(CONFIG_LICTOR_LED) ? gpio_reset_pin(CONFIG_LICTOR_LED) : ESP_ERR_INVALID_ARG;
    if (error == ESP_OK) error = esp_timer_create(&arguments, &timer);
    if (error == ESP_OK) lictor_on_identify(identify, NULL);
    else lictor_esp_fail(error, "CONFIG_LICTOR_LED");
}
#else
void lictor_esp_use_led(void) {}
#endif
