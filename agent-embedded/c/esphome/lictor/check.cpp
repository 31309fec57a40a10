#include "check.h"

#include <lictor.h>

#include <algorithm>
#include <cstdio>

#include "esphome/core/hal.h"

namespace esphome::lictor {

/// For this long after a start, servers take a critical check without an output for one that waits for its first result.
static constexpr uint64_t FIRST_RESULT_MS = 30 * 1000;

#ifdef USE_SENSOR
void Check::follow(sensor::Sensor *sensor, float min, float max) {
  this->min_ = min;
  this->max_ = max;
  this->read_ = [sensor] { return sensor->has_state() ? sensor->state : NAN; };
  const int decimals = std::max<int>(sensor->get_accuracy_decimals(), 0);
  const StringRef unit = sensor->get_unit_of_measurement_ref();
  this->describe_ = [decimals, unit](float value, char *text, size_t size) {
    snprintf(text, size, "%.*f%s%s", decimals, value, unit.empty() ? "" : " ", unit.c_str());
  };
}
#endif

#ifdef USE_BINARY_SENSOR
void Check::follow(binary_sensor::BinarySensor *sensor, bool critical_when) {
  this->min_ = this->max_ = critical_when ? 0 : 1;
  this->read_ = [sensor] { return sensor->has_state() ? static_cast<float>(sensor->state) : NAN; };
  this->describe_ = [](float value, char *text, size_t size) { snprintf(text, size, "%s", value != 0 ? "on" : "off"); };
}
#endif

bool Check::copy_state() {
  const float value = this->read_();
  this->value_ = value;
  if (this->has_had_value_ || std::isnan(value))
    return false;
  this->has_had_value_ = true;
  return true;
}

void Check::run_now() { lictor_check(this->service_, this->name_, this->seconds_, run_, this); }

int Check::run_(char *text, size_t size, void *arg) {
  static const uint64_t first_run = millis_64();
  const Check &check = *static_cast<Check *>(arg);
  const float value = check.value_;
  if (std::isnan(value)) {
    if (check.has_had_value_ || millis_64() - first_run >= FIRST_RESULT_MS)
      snprintf(text, size, "no value");
    return LICTOR_CRITICAL;
  }
  check.describe_(value, text, size);
  return value < check.min_ || value > check.max_ ? LICTOR_CRITICAL : LICTOR_PASSING;
}

}  // namespace esphome::lictor
