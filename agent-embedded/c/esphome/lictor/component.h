#pragma once

#include <lictor.h>

#include <list>
#include <optional>
#include <string>
#include <vector>

#include "check.h"
#include "esphome/core/automation.h"
#include "esphome/core/component.h"
#include "esphome/core/defines.h"
#include "esphome/core/preferences.h"

#ifdef USE_OTA_STATE_LISTENER
#include "esphome/components/ota/ota_backend.h"
#endif

namespace esphome::lictor {

/// The agent. It has a task of its own, so it goes on while an OTA update blocks the main loop. Automations run in the main loop.
class Lictor : public Component
#ifdef USE_OTA_STATE_LISTENER
    ,
               public ota::OTAGlobalStateListener
#endif
{
 public:
  void set_settings(const uint8_t *image, size_t size);
  void set_address(const char *address) { this->config_.address = address; }
  void add_service(const char *name, uint16_t port, const char *tags) { this->services_.push_back({name, port, tags}); }
#ifdef USE_SENSOR
  void add_sensor(const char *service, const char *name, unsigned seconds, const Component *driver, sensor::Sensor *sensor,
                  float min, float max, uint32_t max_age) {
    this->checks_.emplace_back(service, name, seconds, driver).follow(sensor, min, max, max_age);
  }
#endif
#ifdef USE_BINARY_SENSOR
  void add_binary_sensor(const char *service, const char *name, unsigned seconds, const Component *driver,
                         binary_sensor::BinarySensor *sensor, bool critical_when) {
    this->checks_.emplace_back(service, name, seconds, driver).follow(sensor, critical_when);
  }
#endif
  Trigger<std::string> *add_watch(const char *key);
  Trigger<uint32_t> *use_identify();

  void setup() override;
  void loop() override;
  void dump_config() override;
  void on_safe_shutdown() override;
  float get_setup_priority() const override { return setup_priority::AFTER_WIFI; }
#ifdef USE_OTA_STATE_LISTENER
  void on_ota_global_state(ota::OTAState state, float progress, uint8_t error, ota::OTAComponent *source) override;
#endif

 protected:
  struct Service {
    const char *name;
    uint16_t port;
    const char *tags;
  };
  struct Watch {
    const char *key;
    Trigger<std::string> on_value;
    bool has_run{false};
  };

  /// These run in the agent's task.
  static void on_started_();
  static void on_value_(const char *value, size_t size, void *watch);

  void plan_reset_(uint8_t reason);
  size_t services_for_long_texts_() const;
  const char *missing_key_() const;
  bool is_done_waiting_();

  lictor_config config_{};
  std::vector<Service> services_;
  std::list<Check> checks_;
  std::list<Watch> watches_;
  Trigger<uint32_t> on_identify_;
  bool identifies_{false};
  std::atomic<bool> has_started_{false};
  /// When the agent first knew a server, and when the OTA update began that is under way. Both are by `millis_64`.
  std::optional<uint64_t> server_found_at_;
  std::optional<uint64_t> update_began_at_;
  /// Why the device is about to restart, if that is planned.
  uint8_t planned_reset_{LICTOR_RESET_UNKNOWN};
  ESPPreferenceObject saved_reset_;
};

}  // namespace esphome::lictor
