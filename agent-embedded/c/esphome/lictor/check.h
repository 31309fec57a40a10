#pragma once

#include <atomic>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <functional>

#include "esphome/core/component.h"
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
  /// `driver` is the component that reads the sensor, if that is known.
  Check(const char *service, const char *name, unsigned seconds, const Component *driver)
      : service_(service), name_(name), seconds_(seconds), driver_(driver) {}

  /// A watched key that has not arrived. Any check may depend on it, so none is better than a warning meanwhile.
  static inline std::atomic<const char *> missing_key{nullptr};

#ifdef USE_SENSOR
  /// `max_age` is in seconds. 0: the sensor may be silent for ever.
  void follow(sensor::Sensor *sensor, float min, float max, uint32_t max_age);
#endif
#ifdef USE_BINARY_SENSOR
  void follow(binary_sensor::BinarySensor *sensor, bool critical_when);
#endif

  /// For the main loop. Returns true when the sensor has its first value. Until the first call, the check waits for the keys.
  bool copy_state();
  /// For the main loop, after an OTA update has kept it from reading the sensor for so long.
  void excuse_silence(uint64_t ms);
  /// Bytes of the names in the library's record of it.
  size_t text_size() const;
  /// Registers the check, which makes it run.
  void run_now();

 protected:
  static int run_(char *text, size_t size, void *arg);

  const char *service_;
  const char *name_;
  unsigned seconds_;
  const Component *driver_;
  /// Returns NAN if the sensor has no value. A binary sensor has 0 or 1.
  std::function<float()> read_;
  /// Writes a value as the check's output.
  std::function<void(float value, char *text, size_t size)> describe_;
#ifdef USE_SENSOR
  /// Null for a binary sensor.
  const sensor::Sensor *sensor_{nullptr};
#endif
  float min_{0};
  float max_{0};
  uint32_t max_age_{0};
  /// When the last reading came, by `millis_64`. Only the main loop uses it.
  uint64_t read_at_{0};
  std::atomic<float> value_{NAN};
  std::atomic<bool> has_failed_{false};
  std::atomic<bool> is_silent_{false};
  std::atomic<bool> is_rejected_{false};
  std::atomic<bool> is_copied_{false};
  std::atomic<bool> has_had_value_{false};
};

}  // namespace esphome::lictor
