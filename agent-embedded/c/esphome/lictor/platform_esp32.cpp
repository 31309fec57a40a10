#ifdef USE_ESP32
#include <esp_system.h>
#include <lictor_esp.h>

#include "platform.h"

namespace esphome::lictor {

bool start_task(const lictor_config &config, void (*started)()) { return lictor_esp_start(&config, started) == ESP_OK; }

bool may_be_planned_reset() { return esp_reset_reason() == ESP_RST_SW; }

// ESPHome has its own watchdog here, which resets the chip after 5 s.
void start_watchdog(int, void (*)(uint8_t)) {}
void feed_watchdog(int) {}
void expect_restart() {}

}  // namespace esphome::lictor
#endif
