#include "component.h"

#include <lictor_port.h>

#include <algorithm>
#include <cstring>

#include "esphome/components/logger/logger.h"
#include "esphome/core/application.h"
#include "esphome/core/hal.h"
#include "esphome/core/log.h"
#include "esphome/core/version.h"
#include "platform.h"

namespace esphome::lictor {

static const char *const TAG = "lictor";

/// How long checks wait for the first values of the keys, once there is a server. The token may lack the right to read one.
static constexpr uint64_t KEYS_MS = 20 * 1000;
/// How long the main loop may hang: usually, and in an OTA update, which gives up after 105 s without data.
static constexpr int LOOP_SECONDS = 30;
static constexpr int UPDATE_SECONDS = 120;

/// The library has one agent, and its start has no argument.
static Lictor *instance;

/// The library's first error. ESPHome shows its configuration to each new reader of the log, who has missed that line.
static char first_error[128];
static std::atomic<bool> has_error;

static void note_error(const char *line) {
  if (has_error)
    return;
  snprintf(first_error, sizeof first_error, "%s", line);
  has_error = true;
}

/// Keeps a line for `lictor device logs`. It is "[I][tag:123]: text", between the codes of a colour.
static void keep_line(void *, uint8_t level, const char *tag, const char *line, size_t) {
  const char *text = strstr(line, ": ");
  // The ring has the library's lines already.
  if (level > ESPHOME_LOG_LEVEL_INFO || text == nullptr || strcmp(tag, TAG) == 0)
    return;
  text += 2;
  char copy[160];
  snprintf(copy, sizeof copy, "%s: %.*s", tag, static_cast<int>(strcspn(text, "\033")), text);
  lictor_log(level, copy);
}

void Lictor::set_settings(const uint8_t *image, size_t size) {
  this->config_.settings = image;
  this->config_.settings_size = size;
}

Trigger<std::string> *Lictor::add_watch(const char *key) {
  Watch &watch = this->watches_.emplace_back();
  watch.key = key;
  return &watch.on_value;
}

Trigger<uint32_t> *Lictor::use_identify() {
  this->identifies_ = true;
  return &this->on_identify_;
}

void Lictor::setup() {
  instance = this;
  logger::global_logger->add_log_callback(nullptr, keep_line);
#ifdef USE_OTA_STATE_LISTENER
  ota::get_global_ota_callback()->add_global_state_listener(this);
#endif

  // The reason is in flash, because new firmware has its variables at other addresses.
  this->saved_reset_ = global_preferences->make_preference<uint8_t>(fnv1_hash("lictor reset"), true);
  uint8_t planned = LICTOR_RESET_UNKNOWN;
  if (this->saved_reset_.load(&planned) && planned != LICTOR_RESET_UNKNOWN) {
    if (may_be_planned_reset())
      this->config_.reset = planned;
    this->plan_reset_(LICTOR_RESET_UNKNOWN);
  }

  this->config_.board = "esphome-" ESPHOME_VARIANT;
#ifdef ESPHOME_PROJECT_VERSION
  this->config_.firmware = ESPHOME_PROJECT_VERSION;
#else
  this->config_.firmware = ESPHOME_VERSION;
#endif
  // The settings and lambdas may add some more.
  this->config_.services = this->services_.size() + this->services_for_long_texts_() + 2;
  this->config_.checks = this->checks_.size() + 4;
  if (!start_task(this->config_, on_started_)) {
    this->mark_failed();
    return;
  }
  start_watchdog(LOOP_SECONDS, [](uint8_t reason) { instance->plan_reset_(reason); });
}

/// All entries share the library's room for texts, which only grows with their number. So long ones count as more services.
size_t Lictor::services_for_long_texts_() const {
  // Bytes that each entry adds to that room, without the share of outputs, and those of its record beside the texts.
  constexpr size_t SERVICE_ROOM = 192;
  constexpr size_t CHECK_ROOM = 240;
  constexpr size_t SERVICE_RECORD = 144;
  constexpr size_t CHECK_RECORD = 104;
  size_t missing = 0;
  for (const Service &service : this->services_)
    missing += std::max(SERVICE_RECORD + 2 * strlen(service.name) + strlen(service.tags), SERVICE_ROOM) - SERVICE_ROOM;
  for (const Check &check : this->checks_)
    missing += std::max(CHECK_RECORD + check.text_size(), CHECK_ROOM) - CHECK_ROOM;
  return (missing + SERVICE_ROOM - 1) / SERVICE_ROOM;
}

/// A key whose automation has not run yet, or else null.
const char *Lictor::missing_key_() const {
  for (const Watch &watch : this->watches_) {
    if (!watch.has_run)
      return watch.key;
  }
  return nullptr;
}

bool Lictor::is_done_waiting_() {
  lictor_state state;
  if (!this->server_found_at_ && lictor_status(&state) == LICTOR_OK && state.servers > 0)
    this->server_found_at_ = millis_64();
  return this->server_found_at_ && millis_64() - *this->server_found_at_ >= KEYS_MS;
}

void Lictor::loop() {
  feed_watchdog(LOOP_SECONDS);
  // With a default in the place of a key, a check could pass although it was critical before the restart.
  const char *missing_key = this->missing_key_();
  if (missing_key != nullptr && !this->is_done_waiting_())
    return;
  Check::missing_key = missing_key;
  bool has_first_value = false;
  for (Check &check : this->checks_)
    has_first_value |= check.copy_state();
  if (!has_first_value || !this->has_started_)
    return;
  // Otherwise a service would stay out of DNS for up to an interval longer. The other checks may depend on this value.
  for (Check &check : this->checks_)
    check.run_now();
}

void Lictor::dump_config() {
  lictor_state state;
  if (lictor_status(&state) == LICTOR_OK) {
    ESP_LOGCONFIG(TAG, "Lictor %s: %u servers, %u entries not in the catalog", LICTOR_VERSION, state.servers, state.unsynced);
  } else if (has_error) {
    ESP_LOGE(TAG, "Lictor %s has not started: %s", LICTOR_VERSION, first_error);
  } else {
    ESP_LOGCONFIG(TAG, "Lictor %s: not started yet", LICTOR_VERSION);
  }
}

void Lictor::on_started_() {
  for (const Service &service : instance->services_)
    lictor_service(service.name, service.port, service.tags);
  for (Watch &watch : instance->watches_)
    lictor_add_watch(watch.key, on_value_, &watch);
  instance->has_started_ = true;
  for (Check &check : instance->checks_)
    check.run_now();

  const lictor_restart_fn restart = [](void *) {
    expect_restart();
    instance->defer([] { App.safe_reboot(); });
  };
  lictor_on_restart(restart, nullptr);
  const lictor_identify_fn identify = [](unsigned seconds, void *) {
    instance->defer("identify", [seconds] { instance->on_identify_.trigger(seconds); });
  };
  if (instance->identifies_)
    lictor_on_identify(identify, nullptr);
}

void Lictor::on_value_(const char *value, size_t size, void *arg) {
  Watch *watch = static_cast<Watch *>(arg);
  const std::string text = value != nullptr ? std::string(value, size) : std::string();
  instance->defer([watch, text] {
    watch->on_value.trigger(text);
    watch->has_run = true;
  });
}

// ESPHome shuts down in this way for its restart button and for `lictor device restart`, but not after a failure.
void Lictor::on_safe_shutdown() {
  if (this->planned_reset_ == LICTOR_RESET_UNKNOWN)
    this->plan_reset_(LICTOR_RESET_REQUESTED);
}

#ifdef USE_OTA_STATE_LISTENER
void Lictor::on_ota_global_state(ota::OTAState state, float, uint8_t, ota::OTAComponent *) {
  feed_watchdog(UPDATE_SECONDS);
  if (state == ota::OTA_STARTED) {
    this->update_began_at_ = millis_64();
  } else if (state != ota::OTA_IN_PROGRESS && this->update_began_at_) {
    for (Check &check : this->checks_)
      check.excuse_silence(millis_64() - *this->update_began_at_);
    this->update_began_at_.reset();
  }
  if (state == ota::OTA_COMPLETED)
    this->plan_reset_(LICTOR_RESET_UPDATE);
}
#endif

void Lictor::plan_reset_(uint8_t reason) {
  this->planned_reset_ = reason;
  this->saved_reset_.save(&reason);
  global_preferences->sync();
}

}  // namespace esphome::lictor

// The levels of both are the same.
void lictor_port_log(int level, const char *line) {
  if (level == ESPHOME_LOG_LEVEL_ERROR)
    esphome::lictor::note_error(line);
  if (level <= ESPHOME_LOG_LEVEL)
    esphome::esp_log_printf_(level, esphome::lictor::TAG, 0, "%s", line);
}
