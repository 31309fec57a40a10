/* What the files of this component share. */
#ifndef LICTOR_ESP_PARTS_H
#define LICTOR_ESP_PARTS_H
#include <stdbool.h>

#include "esp_log.h"
#include "lictor_esp.h"
#include "lictor_port.h"
#include "sdkconfig.h"

#define TAG "lictor"

/* crash.c */
void lictor_esp_start_recording(void);

/* identify.c */
void lictor_esp_use_led(void);

/* logging.c */
void lictor_esp_keep_log(void);
/* Logs that a step has failed, and returns the error. */
esp_err_t lictor_esp_fail(esp_err_t error, const char *what);

/* storage.c */
esp_err_t lictor_esp_map_settings(lictor_config *config);
esp_err_t lictor_esp_use_nvs(lictor_config *config);
/* Whether other firmware ran before this start. It is true only once. */
bool lictor_esp_firmware_is_new(void);

/* system.c */
uint8_t lictor_esp_reset_reason(void);
void lictor_esp_restart(void *arg);

/* vitals.c */
/* For the component's task. */
void lictor_esp_note_vitals(void);

/* wifi.c */
esp_err_t lictor_esp_join(const lictor_config *config, const lictor_network *network);
#endif
