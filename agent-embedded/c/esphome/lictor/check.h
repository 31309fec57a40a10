#pragma once

#include <atomic>
#include <cmath>
#include <cstddef>
#include <functional>

#include "esphome/core/defines.h"

#ifdef USE_BINARY_SENSOR
#include "esphome/components/binary_sensor/binary_sensor.h"
#endif
#ifdef USE_SENSOR
#include "esphome/components/sensor/sensor.h"
#endif

namespace esphome::lictor {

/// A check that follows a sensor. Only the main loop may use that, so the agent's task reads a copy of its state.
class Check {
 public:
  Check(const char *service, const char *name, unsigned seconds) : service_(service), name_(name), seconds_(seconds) {}

#ifdef USE_SENSOR
  void follow(sensor::Sensor *sensor, float min, float max);
#endif
#ifdef USE_BINARY_SENSOR
  void follow(binary_sensor::BinarySensor *sensor, bool critical_when);
#endif

  /// For the main loop. Returns true when the sensor has its first value.
  bool copy_state();
  /// Registers the check, which makes it run.
  void run_now();

 protected:
  static int run_(char *text, size_t size, void *arg);

  const char *service_;
  const char *name_;
  unsigned seconds_;
  /// Returns NAN if the sensor has no value. A binary sensor has 0 or 1.
  std::function<float()> read_;
  /// Writes a value as the check's output.
  std::function<void(float value, char *text, size_t size)> describe_;
  float min_{0};
  float max_{0};
  std::atomic<float> value_{NAN};
  std::atomic<bool> has_had_value_{false};
};

}  // namespace esphome::lictor
