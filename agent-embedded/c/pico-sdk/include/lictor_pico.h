/* Lictor on the Pico SDK: the network, a stack of its own, the settings, saved state, the log, the reason of a reset,
 * crashes, restart, identify and OTA updates. Call these functions and those of lictor.h on one core only.
 *
 * SPDX-License-Identifier: MIT OR Apache-2.0 */
#ifndef LICTOR_PICO_H
#define LICTOR_PICO_H
#include <stdbool.h>

#include "lictor.h"
#ifdef __cplusplus
extern "C" {
#endif

/* Starts the network, waits for an address, starts the agent, calls `started` once, and then polls. Register services, checks
 * and watches in `started`. It only returns after lictor_leave, or with an error whose reason is in the log.
 *
 * config and started may be NULL. config is copied, but what it points to must stay valid. Without its `settings` and `join`,
 * the settings come from the last sector of the flash. */
int lictor_pico_run(const lictor_config *config, void (*started)(void));

/* The same for firmware with a main loop. lictor_pico_start returns without waiting for an address. After LICTOR_OK, call
 * lictor_pico_poll at least every 400 ms. It sleeps for at most wait_ms, and returns LICTOR_OK until the agent has stopped.
 * Outside of callbacks, the functions of lictor.h take 2.2 KB of the caller's stack: define PICO_STACK_SIZE=4096. */
int lictor_pico_start(const lictor_config *config, void (*started)(void));
int lictor_pico_poll(int wait_ms);

/* The driver of the network. A project that links the target lictor_pico defines these two. */

/* Initializes lwIP, and brings up its default interface with DHCP. Returns LICTOR_OK or an error. */
int lictor_pico_network_start(const lictor_network *network);
/* Waits for frames for at most wait_ms, passes some to lwIP, and runs its timers. Returns whether more may be waiting. It is
 * then called again after the agent's turn. Pass at most 4 at a time, because the port holds only a few datagrams. */
bool lictor_pico_network_poll(int wait_ms);

#ifdef __cplusplus
}
#endif
#endif
