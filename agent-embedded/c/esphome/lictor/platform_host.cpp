#ifdef USE_HOST
#include <fcntl.h>
#include <lictor_port.h>
#include <unistd.h>

#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <thread>
#include <vector>

#include "esphome/core/application.h"
#include "esphome/core/hal.h"
#include "esphome/core/log.h"
#include "platform.h"

namespace esphome::lictor {

static constexpr int POLL_MS = 250;
/// The pause after a failed start. It is long because each attempt logs an error.
static constexpr int RETRY_MS = 5000;
static constexpr int RESTART_SECONDS = 5;

static std::atomic<int> seconds_left;
static std::atomic<bool> is_restarting;

/// The file with the saved state, beside ESPHome's preferences. Those are for the main loop, and a power cut can destroy them.
static std::filesystem::path state_path() {
  const char *folder = getenv("ESPHOME_PREFDIR");
  const char *home = getenv("HOME");
  const std::filesystem::path usual = std::filesystem::path(home != nullptr ? home : ".") / ".esphome" / "prefs";
  return (folder != nullptr ? folder : usual) / (std::string(App.get_name()) + ".lictor");
}

static bool sync_and_close(int file) {
  const bool is_durable = file >= 0 && fsync(file) == 0;
  if (file >= 0)
    close(file);
  return is_durable;
}

static int save(const void *bytes, size_t size, void *) {
  const std::filesystem::path path = state_path();
  const std::string draft = path.string() + ".new";
  const int file = open(draft.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
  const bool is_written = file >= 0 && write(file, bytes, size) == static_cast<ssize_t>(size);
  if (!sync_and_close(file) || !is_written || rename(draft.c_str(), path.c_str()) != 0)
    return LICTOR_SYSTEM;
  return sync_and_close(open(path.parent_path().c_str(), O_RDONLY | O_CLOEXEC)) ? LICTOR_OK : LICTOR_SYSTEM;
}

/// Waits for an address and for sockets. Only errors that waiting cannot fix are returned.
static int start_agent(const lictor_config &config, std::vector<char> &memory) {
  while (true) {
    const int result = lictor_start(&config, memory.data(), memory.size());
    if (result != LICTOR_AGAIN && result != LICTOR_SYSTEM)
      return result;
    if (result == LICTOR_SYSTEM && config.address == nullptr)
      lictor_port_log(ESPHOME_LOG_LEVEL_WARN, "if another agent runs on this machine, give each its own address: set 'address:'");
    delay(result == LICTOR_AGAIN ? POLL_MS : RETRY_MS);
  }
}

static void run(lictor_config config, void (*started)()) {
  char saved[LICTOR_SAVED_SIZE];
  config.saved = saved;
  config.saved_size = std::ifstream(state_path(), std::ios::binary).read(saved, sizeof saved).gcount();
  config.save = save;
  std::vector<char> memory(LICTOR_MEMORY(LICTOR_MEMBERS) + (config.services + config.checks) * LICTOR_ENTRY_MEMORY);
  if (start_agent(config, memory) != LICTOR_OK)
    return;
  started();
  while (lictor_poll(POLL_MS) >= 0) {
  }
}

bool start_task(const lictor_config &config, void (*started)()) {
  static char ring[4096];
  lictor_log_ring(ring, sizeof ring);
  std::thread(run, config, started).detach();
  return true;
}

bool may_be_planned_reset() { return true; }

/// It counts its own turns, so the time for which the whole process is suspended does not count.
static void watch_main_loop(void (*note)(uint8_t)) {
  int restart_left = RESTART_SECONDS;
  while (restart_left > 0 && --seconds_left >= 0) {
    delay(1000);
    if (is_restarting)
      restart_left--;
  }
  fputs("lictor: the main loop hangs, so the process ends\n", stderr);
  note(is_restarting ? LICTOR_RESET_REQUESTED : LICTOR_RESET_WATCHDOG);
  _exit(EXIT_FAILURE);
}

void start_watchdog(int seconds, void (*note)(uint8_t)) {
  feed_watchdog(seconds);
  std::thread(watch_main_loop, note).detach();
}

void feed_watchdog(int seconds) { seconds_left = seconds; }

void expect_restart() { is_restarting = true; }

}  // namespace esphome::lictor
#endif
