#ifdef USE_ESP32
#include <esp_system.h>
#include <lictor_esp.h>

#include "platform.h"

namespace esphome::lictor {

bool start_task(const lictor_config &config, void (*started)()) { return lictor_esp_start(&config, started) == ESP_OK; }

bool may_be_planned_reset() { return esp_reset_reason() == ESP_RST_SW; }

}  // namespace esphome::lictor
#endif
