/* Lictor on ESP-IDF: the task, Wi-Fi, the settings, saved state, the log, the reason of a reset, crashes, restart and identify.
 * With CONFIG_LICTOR_UPDATES, it also has OTA updates. lictor_ota.h declares lictor_delay_restart for them.
 *
 * SPDX-License-Identifier: MIT OR Apache-2.0 */
#ifndef LICTOR_ESP_H
#define LICTOR_ESP_H
#include "esp_err.h"
#include "lictor.h"
#ifdef __cplusplus
extern "C" {
#endif

/* Starts a task that waits for an address, starts the agent, calls `started` once, and then polls. Register services, checks
 * and watches in `started`. If the project has no network interface yet, the board joins the Wi-Fi network of its settings.
 *
 * config and started may be NULL. config is copied, but what it points to must stay valid. Without its `settings` and `join`,
 * the settings come from the partition CONFIG_LICTOR_PARTITION.
 *
 * With CONFIG_LICTOR_UPDATES, call it early in app_main: earlier crashes do not count for a crash loop. If the board must roll
 * back, it restarts in this call.
 *
 * Returns ESP_OK, or an error whose reason is in the log. Blank settings are such an error, so do not abort on it. */
esp_err_t lictor_esp_start(const lictor_config *config, void (*started)(void));

/* Reads the network of the settings in the partition, for a project that brings up its network itself. */
esp_err_t lictor_esp_network(lictor_network *network);

#ifdef __cplusplus
}
#endif
#endif
