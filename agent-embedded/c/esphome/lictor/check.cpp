#include "check.h"

#include <lictor.h>

#include <algorithm>
#include <cstdio>
#include <cstring>

#include "esphome/core/hal.h"
#include "filter_monitor.h"

namespace esphome::lictor {

/// For this long after a start, servers take a critical check without an output for one that waits for its first result.
static constexpr uint64_t FIRST_RESULT_MS = 30 * 1000;

#ifdef USE_SENSOR
void Check::follow(sensor::Sensor *sensor, float min, float max, uint32_t max_age) {
  this->sensor_ = sensor;
  this->min_ = min;
  this->max_ = max;
  this->max_age_ = max_age;
  // Filters may hold back good readings, or repeat old ones. `FilterMonitor` notices those that they reject.
  sensor->add_on_raw_state_callback([this](float reading) {
    if (!std::isnan(reading))
      this->read_at_ = millis_64();
  });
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
  const char *name = sensor->get_name().c_str();
  this->describe_ = [name](float value, char *text, size_t size) {
    snprintf(text, size, "%s is %s", name[0] != 0 ? name : "the sensor", value != 0 ? "on" : "off");
  };
}
#endif

bool Check::copy_state() {
  const float value = this->read_();
  this->has_failed_ = this->driver_ != nullptr && this->driver_->is_failed();
  if (this->max_age_ != 0) {
    const uint64_t max_age_ms = this->max_age_ * uint64_t{1000};
    this->is_silent_ = millis_64() - this->read_at_ > max_age_ms;
#ifdef USE_SENSOR_FILTER
    this->is_rejected_ = FilterMonitor::has_rejected_for(this->sensor_, max_age_ms);
#endif
  }
  this->value_ = value;
  this->is_copied_ = true;
  if (this->has_had_value_ || std::isnan(value))
    return false;
  this->has_had_value_ = true;
  return true;
}

void Check::excuse_silence(uint64_t ms) { this->read_at_ = std::min(this->read_at_ + ms, millis_64()); }

size_t Check::text_size() const { return 2 * strlen(this->name_) + (this->service_ != nullptr ? strlen(this->service_) : 0); }

void Check::run_now() { lictor_check(this->service_, this->name_, this->seconds_, run_, this); }

int Check::run_(char *text, size_t size, void *arg) {
  static const uint64_t first_run = millis_64();
  const Check &check = *static_cast<Check *>(arg);
  const float value = check.value_;
  if (check.has_failed_) {
    snprintf(text, size, "the sensor's component has failed");
    return LICTOR_CRITICAL;
  }
  if (std::isnan(value)) {
    if (check.has_had_value_ || millis_64() - first_run >= FIRST_RESULT_MS)
      snprintf(text, size, "%s", check.is_copied_ ? "no value" : "waiting for the watched keys");
    return LICTOR_CRITICAL;
  }
  if (check.is_silent_) {
    snprintf(text, size, "no reading for more than %u s", static_cast<unsigned>(check.max_age_));
    return LICTOR_CRITICAL;
  }
  if (check.is_rejected_) {
    snprintf(text, size, "a filter has rejected all readings for more than %u s", static_cast<unsigned>(check.max_age_));
    return LICTOR_CRITICAL;
  }
  check.describe_(value, text, size);
  if (value < check.min_ || value > check.max_)
    return LICTOR_CRITICAL;
  const char *key = missing_key;
  if (key == nullptr)
    return LICTOR_PASSING;
  snprintf(text, size, "no answer for the key %s: the token may lack -watch-key", key);
  return LICTOR_WARNING;
}

}  // namespace esphome::lictor
