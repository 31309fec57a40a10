#pragma once

#include "esphome/core/defines.h"

#ifdef USE_SENSOR_FILTER
#include <cmath>
#include <cstdint>
#include <optional>

#include "esphome/components/sensor/filter.h"
#include "esphome/components/sensor/sensor.h"

namespace esphome::lictor {

/// Takes the place of a sensor's filter, and records since when that filter rejects all readings. It changes no value.
/// Only the main loop may use it.
class FilterMonitor : public sensor::Filter {
 public:
  /// How far a dropped reading may be from the last accepted one, and still confirm it. Both parts are added.
  struct Tolerance {
    float absolute;
    float relative;
  };

  /// Returns a monitor for `filter`, which is never freed.
  static sensor::Filter *wrap(sensor::Filter *filter, Tolerance tolerance);
  /// Whether a filter of `sensor` has rejected all readings for more than `ms`.
  static bool has_rejected_for(const sensor::Sensor *sensor, uint64_t ms);

  FilterMonitor(sensor::Filter *filter, Tolerance tolerance) : filter_(filter), tolerance_(tolerance) {}
  void initialize(sensor::Sensor *parent, sensor::Filter *next) override;
  optional<float> new_value(float reading) override;

 protected:
  /// Receives the filter's output. Some filters, such as `debounce`, send it later.
  class Outlet : public sensor::Filter {
   public:
    explicit Outlet(FilterMonitor *monitor) : monitor_(monitor) {}
    optional<float> new_value(float value) override;

   protected:
    FilterMonitor *monitor_;
  };

  sensor::Filter *filter_;
  Tolerance tolerance_;
  Outlet outlet_{this};
  float last_reading_{NAN};
  float last_accepted_{NAN};
  /// When the first reading after the last accepted one came, by `millis_64`.
  std::optional<uint64_t> rejecting_since_;
};

}  // namespace esphome::lictor
#endif
