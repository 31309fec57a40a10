#pragma once

#include <lictor.h>

namespace esphome::lictor {

/// Starts the agent's task, with saved state, a ring for the log and, unless `config` has one, the chip's reason of the reset.
/// Returns false after an error, which it logs.
bool start_task(const lictor_config &config, void (*started)());

/// Whether the firmware itself may have caused the last reset. A crash or a power cut can follow a planned shutdown.
bool may_be_planned_reset();

/// Makes sure that the device restarts if the main loop hangs, because the agent's task would go on reporting old results.
/// `note` saves the reason of that restart. The first `feed_watchdog` is due within `seconds`.
void start_watchdog(int seconds, void (*note)(uint8_t reason));
/// For the main loop, which has to call it again within `seconds`.
void feed_watchdog(int seconds);
/// The main loop was asked to restart the device, so the watchdog only waits briefly.
void expect_restart();

}  // namespace esphome::lictor
