#include "filter_monitor.h"

#ifdef USE_SENSOR_FILTER
#include <list>

#include "esphome/core/hal.h"

namespace esphome::lictor {

static std::list<FilterMonitor> monitors;

sensor::Filter *FilterMonitor::wrap(sensor::Filter *filter, Tolerance tolerance) {
  return &monitors.emplace_back(filter, tolerance);
}

bool FilterMonitor::has_rejected_for(const sensor::Sensor *sensor, uint64_t ms) {
  for (const FilterMonitor &monitor : monitors) {
    if (monitor.parent_ == sensor && monitor.rejecting_since_ && millis_64() - *monitor.rejecting_since_ > ms)
      return true;
  }
  return false;
}

void FilterMonitor::initialize(sensor::Sensor *parent, sensor::Filter *next) {
  Filter::initialize(parent, next);
  this->filter_->initialize(parent, &this->outlet_);
  this->outlet_.initialize(parent, next);
}

optional<float> FilterMonitor::new_value(float reading) {
  const float tolerance = this->tolerance_.absolute + this->tolerance_.relative * std::fabs(this->last_accepted_);
  if (std::fabs(reading - this->last_accepted_) <= tolerance) {
    this->rejecting_since_.reset();
  } else if (!this->rejecting_since_) {
    // The reading counts as rejected until the outlet receives a value.
    this->rejecting_since_ = millis_64();
  }
  this->last_reading_ = reading;
  this->filter_->input(reading);
  return {};
}

optional<float> FilterMonitor::Outlet::new_value(float value) {
  if (!std::isnan(value)) {
    this->monitor_->last_accepted_ = this->monitor_->last_reading_;
    this->monitor_->rejecting_since_.reset();
  }
  return value;
}

}  // namespace esphome::lictor
#endif
