#ifdef USE_HOST
#include <fcntl.h>
#include <unistd.h>

#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <thread>
#include <vector>

#include "esphome/core/application.h"
#include "esphome/core/hal.h"
#include "platform.h"

namespace esphome::lictor {

static constexpr int POLL_MS = 250;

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

static void run(lictor_config config, void (*started)()) {
  char saved[LICTOR_SAVED_SIZE];
  config.saved = saved;
  config.saved_size = std::ifstream(state_path(), std::ios::binary).read(saved, sizeof saved).gcount();
  config.save = save;
  std::vector<char> memory(LICTOR_MEMORY(LICTOR_MEMBERS) + (config.services + config.checks) * LICTOR_ENTRY_MEMORY);
  int result;
  while ((result = lictor_start(&config, memory.data(), memory.size())) == LICTOR_AGAIN)
    delay(POLL_MS);
  if (result != LICTOR_OK)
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

}  // namespace esphome::lictor
#endif
