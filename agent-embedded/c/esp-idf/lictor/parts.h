/* What the files of this component share. */
#ifndef LICTOR_ESP_PARTS_H
#define LICTOR_ESP_PARTS_H
#include <stdbool.h>

#include "esp_log.h"
#include "lictor_esp.h"
#include "lictor_ota.h"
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

/* slots.c */
/* Fills in the slots and their functions. Returns false if the board's partition table has none. */
bool lictor_esp_find_slots(lictor_slots *slots);

/* storage.c */
esp_err_t lictor_esp_find_settings(lictor_config *config);
esp_err_t lictor_esp_use_nvs(lictor_config *config);
/* These access a key in the component's namespace of NVS. */
esp_err_t lictor_esp_store(const char *key, const void *bytes, size_t size);
esp_err_t lictor_esp_load(const char *key, void *bytes, size_t *size);
/* Whether other firmware ran before this start. It is true only once. */
bool lictor_esp_firmware_is_new(void);

/* system.c */
uint8_t lictor_esp_reset_reason(void);
void lictor_esp_restart(void *arg);
/* Makes the restart that follows give LICTOR_RESET_UPDATE. */
void lictor_esp_expect_update(void);

/* trial.c */
/* Whether the next reset makes the boot loader roll back. */
bool lictor_esp_is_on_trial(void);

/* updates.c */
/* It needs NVS, and may restart the board. After a failure, which it logs, the board runs without updates. */
void lictor_esp_start_updates(const lictor_config *config);

/* vitals.c */
/* For the component's task. */
void lictor_esp_note_vitals(void);

/* wifi.c */
esp_err_t lictor_esp_join(const lictor_config *config, const lictor_network *network);
#endif
