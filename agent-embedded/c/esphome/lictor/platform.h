#pragma once

#include <lictor.h>

namespace esphome::lictor {

/// Starts the agent's task, with saved state, a ring for the log and, unless `config` has one, the chip's reason of the reset.
/// Returns false after an error, which it logs.
bool start_task(const lictor_config &config, void (*started)());

/// Whether the firmware itself may have caused the last reset. A crash or a power cut can follow a planned shutdown.
bool may_be_planned_reset();

}  // namespace esphome::lictor
