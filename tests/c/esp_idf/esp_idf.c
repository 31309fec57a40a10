/* The board behind esp_idf.h. Its current directory has the files `flash`, `ram` and `nvs-KEY`, and `nvs-is-full` if NVS is to
 * fail. The environment has the address that DHCP gives in LEASE, the firmware's version in VERSION, and the reason of the
 * reset in RESET. Each Wi-Fi network in reach is a file `wifi-NAME` with its password, and gives no address if there is a file
 * `no-dhcp-NAME`. The first attempt to join fails. Each word in CRASH makes one run crash: see `crash`.
 *
 * The version in the running slot's image replaces VERSION. The version `crashes` has an exception, and `hangs` never reaches
 * app_main. The clock of `hangs` starts just before the end of a trial. */
#define _DEFAULT_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#include "board.h"
#include "lictor_ota.h"

enum { FLASH_SIZE = 4 << 20, TABLE = 0x8000 };

void app_main(void);
extern char __start_noinit[], __stop_noinit[];
static char **arguments;
static const char *version;
/* What CLOCK_MONOTONIC shows when esp_timer_get_time is 0. */
static int64_t zero_microseconds;

static size_t read_file(const char *path, void *bytes, size_t size) {
    FILE *file = fopen(path, "rb");
    if (!file) return 0;
    size = fread(bytes, 1, size, file);
    fclose(file);
    return size;
}

static esp_err_t write_file(const char *path, const void *bytes, size_t size) {
    FILE *file = fopen("draft", "wb");
    const bool is_written = file && fwrite(bytes, 1, size, file) == size && fclose(file) == 0;
    return is_written && rename("draft", path) == 0 ? ESP_OK : ESP_FAIL;
}

const char *esp_err_to_name(esp_err_t error) { return error == ESP_ERR_NOT_FOUND ? "ESP_ERR_NOT_FOUND" : "ESP_FAIL"; }

static vprintf_like_t print = vprintf;

vprintf_like_t esp_log_set_vprintf(vprintf_like_t next) {
    const vprintf_like_t before = print;
    print = next;
    return before;
}

void write_log(const char *format, ...) {
    va_list rest;
    va_start(rest, format);
    print(format, rest);
    va_end(rest);
}

esp_reset_reason_t esp_reset_reason(void) { return getenv("RESET") ? atoi(getenv("RESET")) : ESP_RST_POWERON; }
void esp_system_abort(const char *why) { puts(why), abort(); }
esp_err_t esp_efuse_mac_get_default(uint8_t *mac) { return memset(mac, 2, 6), ESP_OK; }
esp_err_t gpio_reset_pin(int pin) { return ESP_OK; }
esp_err_t gpio_set_level(int pin, uint32_t level) { return printf("GPIO %d is %u\n", pin, level), ESP_OK; }

esp_err_t gpio_set_direction(int pin, int mode) {
    if (mode == GPIO_MODE_INPUT) printf("GPIO %d is an input\n", pin);
    return ESP_OK;
}

void esp_fill_random(void *bytes, size_t size) {
    if (getentropy(bytes, size)) abort();
}

const esp_app_desc_t *esp_app_get_description(void) {
    static esp_app_desc_t description;
    snprintf(description.version, sizeof description.version, "%s", version);
    memcpy(description.app_elf_sha256, description.version, sizeof description.version);
    return &description;
}

static void reset(const char *reason) {
    write_file("ram", __start_noinit, (size_t)(__stop_noinit - __start_noinit));
    setenv("RESET", reason, 1);
    execv(arguments[0], arguments);
    abort();
}

void esp_restart(void) { reset("3"); }
void esp_restart_noos(void) { reset("3"); }
uint32_t esp_get_minimum_free_heap_size(void) { return 123456; }

/* The test's link command puts the IRAM at 0x40380000. The stack is at the end of the RAM, and has one return address. */
uint32_t dram[4] = {0x40380010, 7, 0x40380020, 7};
bool g_panic_abort, g_twdt_isr;

void __wrap_esp_panic_handler(panic_info_t *info);

void __real_esp_panic_handler(panic_info_t *info) {
    reset(g_twdt_isr ? "6" : info->exception == PANIC_EXCEPTION_IWDT ? "5" : "4");
}

/* Enters the panic handler as ESP-IDF does for `exception`, `abort`, `task-watchdog` and `interrupt-watchdog`. The kind
 * `restart` is the project's own esp_restart. */
static void crash(const char *kind) {
    enum { STORE_ACCESS_FAULT = 7 };
    if (!strcmp(kind, "restart")) esp_restart();
    const RvExcFrame frame = {.mepc = 0x40380100, .sp = (long)&dram[1], .mcause = STORE_ACCESS_FAULT, .mtval = 4};
    panic_info_t info = {.frame = &frame, .pseudo_excause = !strcmp(kind, "interrupt-watchdog")};
    info.exception = info.pseudo_excause ? PANIC_EXCEPTION_IWDT : PANIC_EXCEPTION_FAULT;
    g_twdt_isr = !strcmp(kind, "task-watchdog");
    g_panic_abort = g_twdt_isr || !strcmp(kind, "abort");
    __wrap_esp_panic_handler(&info);
}

/* Crashes as the first word of CRASH says, and leaves the other words for the next runs. */
static void crash_if_planned(void) {
    char kind[32];
    int length;
    const char *plan = getenv("CRASH");
    if (!plan || sscanf(plan, "%31s%n", kind, &length) != 1) return;
    setenv("CRASH", plan + length, 1);
    crash(kind);
}

struct timer {
    void (*run)(void *);
    void *arg;
    uint64_t microseconds;
    atomic_bool is_armed;
};

static void *run_timer(void *arg) {
    struct timer *timer = arg;
    usleep((useconds_t)timer->microseconds);
    timer->is_armed = false;
    timer->run(timer->arg);
    return NULL;
}

esp_err_t esp_timer_create(const esp_timer_create_args_t *given, esp_timer_handle_t *timer) {
    *timer = calloc(1, sizeof **timer);
    (*timer)->run = given->callback;
    (*timer)->arg = given->arg;
    return ESP_OK;
}

esp_err_t esp_timer_start_once(esp_timer_handle_t timer, uint64_t microseconds) {
    pthread_t thread;
    if (atomic_exchange(&timer->is_armed, true)) return ESP_ERR_INVALID_STATE;
    timer->microseconds = microseconds;
    return pthread_create(&thread, NULL, run_timer, timer) || pthread_detach(thread) ? ESP_FAIL : ESP_OK;
}

int64_t esp_timer_get_time(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000 - zero_microseconds;
}

int xTaskCreate(void (*run)(void *), const char *name, int stack, void *arg, int priority, void *handle) {
    esp_timer_handle_t task;
    esp_timer_create(&(esp_timer_create_args_t){.callback = run, .arg = arg}, &task);
    return esp_timer_start_once(task, 0) == ESP_OK;
}

void vTaskDelay(int ticks) { usleep((useconds_t)ticks * 1000); }
void vTaskDelete(void *task) { pthread_exit(NULL); }
unsigned uxTaskGetStackHighWaterMark(void *task) { return 3240; }

uint8_t *flash;

const esp_partition_t *esp_partition_find_first(int type, int subtype, const char *label) {
    for (const esp_partition_t *entry = (const void *)(flash + TABLE); entry->magic[0] == 0xaa; entry++) {
        if (type != ESP_PARTITION_TYPE_ANY && entry->type != type) continue;
        if (subtype != ESP_PARTITION_SUBTYPE_ANY && entry->subtype != subtype) continue;
        if (!label || !strcmp(entry->label, label)) return entry;
    }
    return NULL;
}

esp_err_t esp_partition_mmap(const esp_partition_t *partition, size_t offset, size_t size, int memory, const void **out,
                             esp_partition_mmap_handle_t *handle) {
    *out = flash + partition->address + offset;
    return offset + size <= partition->size ? ESP_OK : ESP_ERR_INVALID_ARG;
}

esp_err_t esp_partition_read(const esp_partition_t *partition, size_t offset, void *bytes, size_t size) {
    if (offset + size > partition->size) return ESP_ERR_INVALID_ARG;
    memcpy(bytes, flash + partition->address + offset, size);
    return ESP_OK;
}

static bool has_nvs;

esp_err_t nvs_flash_init(void) {
    has_nvs = access("nvs-is-full", F_OK) != 0;
    return has_nvs ? ESP_OK : ESP_FAIL;
}

esp_err_t nvs_open(const char *name, int mode, nvs_handle_t *nvs) { return *nvs = mode, has_nvs ? ESP_OK : ESP_FAIL; }
esp_err_t nvs_commit(nvs_handle_t nvs) { return ESP_OK; }
void nvs_close(nvs_handle_t nvs) {}

esp_err_t nvs_get_blob(nvs_handle_t nvs, const char *key, void *bytes, size_t *size) {
    char path[32];
    snprintf(path, sizeof path, "nvs-%s", key);
    *size = read_file(path, bytes, *size);
    return *size ? ESP_OK : ESP_ERR_NVS_NOT_FOUND;
}

esp_err_t nvs_set_blob(nvs_handle_t nvs, const char *key, const void *bytes, size_t size) {
    char path[32];
    snprintf(path, sizeof path, "nvs-%s", key);
    return nvs == NVS_READWRITE ? write_file(path, bytes, size) : ESP_FAIL;
}

static struct interface {
    bool exists, is_static;
    atomic_bool is_up;
    esp_netif_ip_info_t info;
    wifi_config_t wifi;
    char host_name[33];
    esp_event_handler_t handler;
} station;

esp_err_t esp_netif_init(void) { return ESP_OK; }
size_t esp_netif_get_nr_of_ifs(void) { return station.exists; }
esp_netif_t *esp_netif_create_default_wifi_sta(void) { return station.exists = true, &station; }
esp_netif_t *esp_netif_get_default_netif(void) { return station.exists ? &station : NULL; }
esp_netif_t *esp_netif_get_handle_from_ifkey(const char *key) { return esp_netif_get_default_netif(); }
int esp_netif_get_flags(esp_netif_t *interface) { return 0; }
bool esp_netif_is_netif_up(esp_netif_t *interface) { return interface->is_up; }
esp_err_t esp_netif_dhcpc_stop(esp_netif_t *interface) { return interface->is_static = true, ESP_OK; }
esp_err_t esp_netif_get_ip_info(esp_netif_t *interface, esp_netif_ip_info_t *info) { return *info = interface->info, ESP_OK; }

esp_err_t esp_netif_set_hostname(esp_netif_t *interface, const char *name) {
    snprintf(interface->host_name, sizeof interface->host_name, "%s", name);
    return ESP_OK;
}

static void show(const char *what, esp_ip4_addr_t ip) { printf("%s %s\n", what, inet_ntoa((struct in_addr){ip.addr})); }

esp_err_t esp_netif_set_ip_info(esp_netif_t *interface, const esp_netif_ip_info_t *info) {
    if (!interface->is_static) return ESP_FAIL;
    interface->info = *info;
    show("netmask", info->netmask);
    show("gateway", info->gw);
    return ESP_OK;
}

esp_err_t esp_netif_set_dns_info(esp_netif_t *interface, int which, esp_netif_dns_info_t *dns) {
    show("name server", dns->ip.u_addr.ip4);
    return ESP_OK;
}

esp_err_t esp_event_loop_create_default(void) { return ESP_OK; }
esp_err_t esp_wifi_init(const wifi_init_config_t *config) { return ESP_OK; }
esp_err_t esp_wifi_set_storage(int storage) { return ESP_OK; }
esp_err_t esp_wifi_set_mode(int mode) { return ESP_OK; }
esp_err_t esp_wifi_set_ps(int mode) { return ESP_OK; }
esp_err_t esp_wifi_set_config(int interface, wifi_config_t *config) { return station.wifi = *config, ESP_OK; }
esp_err_t esp_wifi_sta_get_ap_info(wifi_ap_record_t *access_point) { return access_point->rssi = -58, ESP_OK; }

esp_err_t esp_wifi_set_country_code(const char *country, bool follows) {
    if (!strcmp(country, "UK")) return ESP_ERR_INVALID_ARG;
    printf("country %s\n", country);
    return ESP_OK;
}

esp_err_t esp_event_handler_register(esp_event_base_t base, int32_t event, esp_event_handler_t handler, void *arg) {
    station.handler = handler;
    return ESP_OK;
}

/* Returns why the station cannot be in its network, or 0. */
static int obstacle(void) {
    char path[64], password[65] = "";
    snprintf(path, sizeof path, "wifi-%.32s", station.wifi.sta.ssid);
    if (!read_file(path, password, sizeof password - 1)) return WIFI_REASON_NO_AP_FOUND;
    return strncmp(password, (const char *)station.wifi.sta.password, 64) ? WIFI_REASON_4WAY_HANDSHAKE_TIMEOUT : 0;
}

static void disconnect(int reason) {
    wifi_event_sta_disconnected_t why = {.reason = reason};
    station.is_up = false;
    station.handler(NULL, WIFI_EVENT, WIFI_EVENT_STA_DISCONNECTED, &why);
}

static void watch_beacons(void *arg) {
    for (;; vTaskDelay(100)) {
        if (station.is_up && obstacle()) disconnect(WIFI_REASON_BEACON_TIMEOUT);
    }
}

esp_err_t esp_wifi_start(void) {
    station.handler(NULL, WIFI_EVENT, WIFI_EVENT_STA_START, NULL);
    return xTaskCreate(watch_beacons, "wifi", 0, NULL, 0, NULL) == pdPASS ? ESP_OK : ESP_FAIL;
}

esp_err_t esp_wifi_disconnect(void) { return disconnect(WIFI_REASON_ASSOC_LEAVE), ESP_OK; }

esp_err_t esp_wifi_connect(void) {
    static int attempts;
    const int reason = attempts++ > 0 ? obstacle() : WIFI_REASON_NO_AP_FOUND;
    printf("joining %.32s as %s: %d\n", station.wifi.sta.ssid, station.host_name, reason);
    if (reason) return disconnect(reason), ESP_OK;
    char path[64];
    snprintf(path, sizeof path, "no-dhcp-%.32s", station.wifi.sta.ssid);
    if (!station.is_static) station.info.ip.addr = access(path, F_OK) == 0 ? 0 : inet_addr(getenv("LEASE"));
    station.is_up = true;
    station.handler(NULL, WIFI_EVENT, WIFI_EVENT_STA_CONNECTED, NULL);
    return ESP_OK;
}

/* The board has only its own address, and not all of this machine. */
int __real_bind(int socket, const struct sockaddr_in *address, socklen_t size);

int __wrap_bind(int socket, const struct sockaddr_in *address, socklen_t size) {
    struct sockaddr_in own = *address;
    own.sin_addr.s_addr = station.info.ip.addr;
    return __real_bind(socket, &own, size);
}

/* This runs before the component's constructors. */
__attribute__((constructor(101))) static void power_up(int count, char **given) {
    arguments = given;
    setvbuf(stdout, NULL, _IOLBF, 0);
    flash = mmap(NULL, FLASH_SIZE, PROT_READ | PROT_WRITE, MAP_SHARED, open("flash", O_RDWR | O_CLOEXEC), 0);
    if (flash == MAP_FAILED) abort();
    if (esp_reset_reason() != ESP_RST_POWERON) read_file("ram", __start_noinit, (size_t)(__stop_noinit - __start_noinit));
    version = boot();
    if (!version) version = getenv("VERSION");
    zero_microseconds = esp_timer_get_time();
    if (!strcmp(version, "hangs")) zero_microseconds -= (LICTOR_TRIAL_SECONDS - 1) * INT64_C(1000000);
}

int main(void) {
    while (!strcmp(version, "hangs")) pause();
    app_main();
    if (!strcmp(version, "crashes")) crash("exception");
    crash_if_planned();
    /* As on the chip, other tasks go on. */
    pthread_exit(NULL);
}
