/* Stand-ins for what our component uses of ESP-IDF, on Linux. The test makes this the content of each of its headers, and adds
 * sdkconfig.h. They show the component's logic, and not that it compiles with ESP-IDF. */
#ifndef ESP_IDF_H
#define ESP_IDF_H
#include <pthread.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef int esp_err_t;
enum { ESP_OK, ESP_FAIL, ESP_ERR_NO_MEM, ESP_ERR_INVALID_ARG, ESP_ERR_INVALID_STATE, ESP_ERR_NOT_FOUND, ESP_ERR_NVS_NOT_FOUND };
const char *esp_err_to_name(esp_err_t error);

/* The log */
typedef enum { ESP_LOG_ERROR = 1, ESP_LOG_WARN, ESP_LOG_INFO } esp_log_level_t;
typedef int (*vprintf_like_t)(const char *format, va_list arguments);
vprintf_like_t esp_log_set_vprintf(vprintf_like_t print);
void write_log(const char *format, ...) __attribute__((format(printf, 1, 2)));
#define ESP_LOG_LEVEL(level, tag, format, ...) \
    write_log("\033[0;32m%c (7) %s: " format "\033[0m\n", " EWI"[level], tag, ##__VA_ARGS__)
#define ESP_LOGW(...) ESP_LOG_LEVEL(ESP_LOG_WARN, __VA_ARGS__)
#define ESP_LOGI(...) ESP_LOG_LEVEL(ESP_LOG_INFO, __VA_ARGS__)

/* The chip */
#define __NOINIT_ATTR __attribute__((section("noinit")))
#define RTC_NOINIT_ATTR __NOINIT_ATTR
#define IRAM_ATTR
typedef enum {
    ESP_RST_POWERON = 1,
    ESP_RST_EXT,
    ESP_RST_SW,
    ESP_RST_PANIC,
    ESP_RST_INT_WDT,
    ESP_RST_TASK_WDT,
    ESP_RST_WDT,
    ESP_RST_BROWNOUT,
    ESP_RST_USB,
    ESP_RST_JTAG,
    ESP_RST_PWR_GLITCH,
} esp_reset_reason_t;
typedef struct { char version[32]; uint8_t app_elf_sha256[32]; } esp_app_desc_t;
esp_reset_reason_t esp_reset_reason(void);
const esp_app_desc_t *esp_app_get_description(void);
void esp_restart(void);
void esp_restart_noos(void);
void esp_system_abort(const char *why);
void esp_fill_random(void *bytes, size_t size);
esp_err_t esp_efuse_mac_get_default(uint8_t *mac);
enum { GPIO_MODE_INPUT, GPIO_MODE_OUTPUT };
#define GPIO_IS_VALID_OUTPUT_GPIO(pin) ((pin) < 22)
esp_err_t gpio_reset_pin(int pin);
esp_err_t gpio_set_direction(int pin, int mode);
esp_err_t gpio_set_level(int pin, uint32_t level);
uint32_t esp_get_minimum_free_heap_size(void);

/* Crashes */
extern uint32_t dram[4];
#define SOC_DRAM_LOW ((uintptr_t)dram)
#define SOC_DRAM_HIGH (SOC_DRAM_LOW + sizeof dram)
typedef struct { long mepc, ra, sp, mcause, mtval; } RvExcFrame;
typedef enum { PANIC_EXCEPTION_IWDT = 1, PANIC_EXCEPTION_FAULT = 4 } panic_exception_t;
typedef struct { panic_exception_t exception; const void *frame; bool pseudo_excause; } panic_info_t;
extern bool g_panic_abort;

/* Tasks and timers */
typedef sem_t StaticSemaphore_t, *SemaphoreHandle_t;
#define xSemaphoreCreateMutexStatic(room) (sem_init(room, 0, 1), room)
#define xSemaphoreCreateBinaryStatic(room) (sem_init(room, 0, 0), room)
#define xSemaphoreTake(semaphore, ticks) sem_wait(semaphore)
#define xSemaphoreGive(semaphore) sem_post(semaphore)
#define configMAX_PRIORITIES 25
#define pdMS_TO_TICKS(ms) (ms)
#define pdPASS 1
int xTaskCreate(void (*run)(void *), const char *name, int stack, void *arg, int priority, void *handle);
void vTaskDelay(int ticks);
void vTaskDelete(void *task);
unsigned uxTaskGetStackHighWaterMark(void *task);
typedef struct { void (*callback)(void *); void *arg; const char *name; } esp_timer_create_args_t;
typedef struct timer *esp_timer_handle_t;
int64_t esp_timer_get_time(void);
esp_err_t esp_timer_create(const esp_timer_create_args_t *arguments, esp_timer_handle_t *timer);
esp_err_t esp_timer_start_once(esp_timer_handle_t timer, uint64_t microseconds);

/* The flash */
enum { ESP_PARTITION_TYPE_APP, ESP_PARTITION_TYPE_DATA, ESP_PARTITION_TYPE_ANY = 0xff };
enum {
    ESP_PARTITION_SUBTYPE_DATA_OTA = 0,
    ESP_PARTITION_SUBTYPE_APP_OTA_0 = 0x10,
    ESP_PARTITION_SUBTYPE_APP_OTA_1,
    ESP_PARTITION_SUBTYPE_ANY = 0xff,
};
enum { ESP_PARTITION_MMAP_DATA, NVS_READONLY, NVS_READWRITE };
typedef struct { uint8_t magic[2], type, subtype; uint32_t address, size; char label[16]; uint32_t flags; } esp_partition_t;
typedef int esp_partition_mmap_handle_t, nvs_handle_t;
const esp_partition_t *esp_partition_find_first(int type, int subtype, const char *label);
esp_err_t esp_partition_mmap(const esp_partition_t *partition, size_t offset, size_t size, int memory, const void **out,
                             esp_partition_mmap_handle_t *handle);
esp_err_t esp_partition_read(const esp_partition_t *partition, size_t offset, void *bytes, size_t size);
esp_err_t nvs_flash_init(void);
esp_err_t nvs_open(const char *name, int mode, nvs_handle_t *nvs);
esp_err_t nvs_get_blob(nvs_handle_t nvs, const char *key, void *bytes, size_t *size);
esp_err_t nvs_set_blob(nvs_handle_t nvs, const char *key, const void *bytes, size_t size);
esp_err_t nvs_commit(nvs_handle_t nvs);
void nvs_close(nvs_handle_t nvs);

/* OTA updates */
#define OTA_WITH_SEQUENTIAL_WRITES 0xfffffffe
typedef uint32_t esp_ota_handle_t;
typedef enum { ESP_OTA_IMG_NEW, ESP_OTA_IMG_PENDING_VERIFY, ESP_OTA_IMG_VALID, ESP_OTA_IMG_ABORTED = 4 } esp_ota_img_states_t;
const esp_partition_t *esp_ota_get_running_partition(void);
esp_err_t esp_ota_get_state_partition(const esp_partition_t *partition, esp_ota_img_states_t *state);
esp_err_t esp_ota_begin(const esp_partition_t *partition, size_t size, esp_ota_handle_t *handle);
esp_err_t esp_ota_write(esp_ota_handle_t handle, const void *bytes, size_t size);
esp_err_t esp_ota_abort(esp_ota_handle_t handle);
esp_err_t esp_ota_end(esp_ota_handle_t handle);
esp_err_t esp_ota_set_boot_partition(const esp_partition_t *partition);
esp_err_t esp_ota_mark_app_valid_cancel_rollback(void);

/* The network */
typedef struct interface esp_netif_t;
typedef struct { uint32_t addr; } esp_ip4_addr_t;
typedef struct { esp_ip4_addr_t ip, netmask, gw; } esp_netif_ip_info_t;
typedef struct { struct { union { esp_ip4_addr_t ip4; } u_addr; uint8_t type; } ip; } esp_netif_dns_info_t;
enum { ESP_IPADDR_TYPE_V4, ESP_NETIF_DNS_MAIN, ESP_NETIF_DHCP_SERVER };
esp_err_t esp_netif_init(void);
size_t esp_netif_get_nr_of_ifs(void);
esp_netif_t *esp_netif_create_default_wifi_sta(void);
esp_netif_t *esp_netif_get_default_netif(void);
esp_netif_t *esp_netif_get_handle_from_ifkey(const char *key);
int esp_netif_get_flags(esp_netif_t *interface);
bool esp_netif_is_netif_up(esp_netif_t *interface);
esp_err_t esp_netif_set_hostname(esp_netif_t *interface, const char *name);
esp_err_t esp_netif_dhcpc_stop(esp_netif_t *interface);
esp_err_t esp_netif_get_ip_info(esp_netif_t *interface, esp_netif_ip_info_t *info);
esp_err_t esp_netif_set_ip_info(esp_netif_t *interface, const esp_netif_ip_info_t *info);
esp_err_t esp_netif_set_dns_info(esp_netif_t *interface, int which, esp_netif_dns_info_t *dns);

typedef const char *esp_event_base_t;
typedef void (*esp_event_handler_t)(void *arg, esp_event_base_t base, int32_t event, void *data);
#define WIFI_EVENT "wifi"
enum { ESP_EVENT_ANY_ID = -1, WIFI_EVENT_STA_START, WIFI_EVENT_STA_CONNECTED, WIFI_EVENT_STA_DISCONNECTED };
enum {
    WIFI_REASON_UNSPECIFIED = 1,
    WIFI_REASON_AUTH_EXPIRE,
    WIFI_REASON_ASSOC_LEAVE = 8,
    WIFI_REASON_4WAY_HANDSHAKE_TIMEOUT = 15,
    WIFI_REASON_BEACON_TIMEOUT = 200,
    WIFI_REASON_NO_AP_FOUND,
    WIFI_REASON_AUTH_FAIL,
    WIFI_REASON_ASSOC_FAIL,
    WIFI_REASON_HANDSHAKE_TIMEOUT,
    WIFI_REASON_CONNECTION_FAIL,
};
enum { WIFI_AUTH_OPEN, WIFI_AUTH_WPA2_PSK, WIFI_ALL_CHANNEL_SCAN, WIFI_STORAGE_RAM, WIFI_MODE_STA, WIFI_IF_STA, WIFI_PS_NONE };
typedef struct { uint8_t reason; } wifi_event_sta_disconnected_t;
typedef struct { struct { uint8_t ssid[32], password[64]; struct { int authmode; } threshold; int scan_method; } sta; } wifi_config_t;
typedef struct { int8_t rssi; } wifi_ap_record_t;
typedef int wifi_init_config_t;
#define WIFI_INIT_CONFIG_DEFAULT() 0
esp_err_t esp_event_loop_create_default(void);
esp_err_t esp_event_handler_register(esp_event_base_t base, int32_t event, esp_event_handler_t handler, void *arg);
esp_err_t esp_wifi_init(const wifi_init_config_t *config);
esp_err_t esp_wifi_set_storage(int storage);
esp_err_t esp_wifi_set_mode(int mode);
esp_err_t esp_wifi_set_ps(int mode);
esp_err_t esp_wifi_set_country_code(const char *country, bool follows_access_point);
esp_err_t esp_wifi_set_config(int interface, wifi_config_t *config);
esp_err_t esp_wifi_start(void);
esp_err_t esp_wifi_connect(void);
esp_err_t esp_wifi_disconnect(void);
esp_err_t esp_wifi_sta_get_ap_info(wifi_ap_record_t *access_point);
#endif
