/* Firmware with OTA updates on Linux, which boot_loader.c starts. Its slots are two files. PRODUCT, VERSION and FAULT are defined
 * for each release. ADDRESS in the environment is its address, and these files in the current directory steer it:
 *
 *     page    its settings
 *     valve   it delays restarts
 *     pause   a download waits at its first chunk
 *     cut     the number of the call of a slot's function at which the power fails. Of the many calls for chunks, only those for
 *             the first, the ninth and the last one count */
#define _DEFAULT_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "files.h"
#include "lictor_ota.h"

enum { NONE, WORSE, CRASHES, HANGS, CRASHES_AFTER_TRIAL };
enum { ROOM = 1024 * LICTOR_CHUNK, WATCHDOG_SECONDS = 3 };

static const lictor_product product = LICTOR_PRODUCT(PRODUCT);
static const int fault = FAULT;
static const char *const paths[] = {"slot0", "slot1"};
static int running, is_on_trial;

static int result_of(int is_done) { return is_done ? LICTOR_OK : LICTOR_SYSTEM; }

static void count_call(const char *name) {
    char cut[8] = "";
    int calls = 0;
    read_file("calls", &calls, sizeof calls);
    calls++;
    replace_file("calls", &calls, sizeof calls);
    if (!read_file("cut", cut, sizeof cut - 1) || atoi(cut) != calls) return;
    printf("the power fails in %s\n", name);
    raise(SIGKILL);
}

static int write_slot(uint32_t at, const void *bytes, size_t size, void *arg) {
    (void)arg;
    if (is_on_trial) return LICTOR_AGAIN;
    if (at == 0 && exists("pause")) puts("the download pauses");
    while (at == 0 && exists("pause")) usleep(10000);
    const int file = open(paths[!running], O_WRONLY | O_CREAT | (at ? 0 : O_TRUNC), 0700);
    const size_t half = size / 2;
    int is_written = pwrite(file, bytes, half, at) == (ssize_t)half;
    if (at == 0 || at == 8 * LICTOR_CHUNK || size < LICTOR_CHUNK) count_call("write");
    is_written &= pwrite(file, bytes, size, at) == (ssize_t)size;
    return result_of(close(file) == 0 && is_written);
}

static int read_slot(int slot, uint32_t at, void *bytes, size_t size, void *arg) {
    (void)arg;
    if (at == 0) count_call("read");
    memset(bytes, 0xff, size);
    const int file = open(paths[slot], O_RDONLY);
    const int is_read = pread(file, bytes, size, at) >= 0;
    return result_of(close(file) == 0 && is_read);
}

static int try_idle(void *arg) {
    (void)arg;
    count_call("try_idle");
    return result_of(replace_file("trial", "", 0));
}

static int confirm(void *arg) {
    (void)arg;
    count_call("confirm");
    is_on_trial = 0;
    return result_of(replace_file("confirmed", running ? "1" : "0", 1));
}

static void restart(void *arg) {
    (void)arg;
    count_call("restart");
    exit(LICTOR_RESET_UPDATE);
}

static int save_updates(const void *bytes, size_t size, void *arg) {
    (void)arg;
    count_call("save");
    return result_of(replace_file("updates", bytes, size));
}

static int save_state(const void *bytes, size_t size, void *arg) {
    (void)arg;
    return result_of(replace_file("state", bytes, size));
}

static void obey_restart(void *arg) {
    (void)arg;
    exit(LICTOR_RESET_REQUESTED);
}

static int check_hinge(char *text, size_t size, void *arg) {
    (void)arg;
    snprintf(text, size, fault == WORSE ? "stuck" : "free");
    return fault == WORSE ? LICTOR_CRITICAL : LICTOR_PASSING;
}

static void show_value(const char *value, size_t size, void *key) {
    printf("%s has %s is %.9s (%zu bytes)\n", VERSION, (const char *)key, value ? value : "missing", size);
}

/* It takes all that lictor.h promises: three keys, and eight pairs with 239 bytes. */
static void use_the_agent(void) {
    static char keys[LICTOR_WATCHES][8] = {"door/a", "door/b", "door/c"};
    for (int key = 0; key < LICTOR_WATCHES; key++) lictor_add_watch(keys[key], show_value, keys[key]);
    for (char key[] = "a"; key[0] <= 'h'; key[0]++) {
        const char *value = "abcdefghijklmnopqrstuvwxyz012" + (key[0] == 'h');
        if (lictor_meta(key, value) != LICTOR_OK) exit(LICTOR_RESET_UNKNOWN);
    }
    lictor_service("door", 80, NULL);
    lictor_check("door", "hinge", 1, check_hinge, NULL);
    lictor_on_restart(obey_restart, NULL);
}

static uint32_t *map_ram(void) {
    const int file = open("ram", O_RDWR | O_CREAT, 0600);
    if (ftruncate(file, sizeof(uint32_t)) != 0) exit(LICTOR_RESET_UNKNOWN);
    return mmap(NULL, sizeof(uint32_t), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
}

static void fail_if_faulty(void) {
    if (fault == CRASHES || (fault == CRASHES_AFTER_TRIAL && !is_on_trial)) raise(SIGTERM);
    if (fault != HANGS) return;
    alarm(WATCHDOG_SECONDS);
    for (;;) pause();
}

int main(int count, char **arguments) {
    static char memory[LICTOR_MEMORY(24)], page[1024], state[LICTOR_SAVED_SIZE], updates[LICTOR_SAVED_SIZE];
    if (count != 4) return LICTOR_RESET_UNKNOWN;
    setvbuf(stdout, NULL, _IOLBF, 0);
    running = atoi(arguments[1]);
    is_on_trial = atoi(arguments[2]);
    printf("%s starts in slot %d%s\n", VERSION, running, is_on_trial ? " on trial" : "");
    const lictor_config config = {
        .address = getenv("ADDRESS"),
        .firmware = VERSION,
        .settings = page,
        .settings_size = read_file("page", page, sizeof page),
        .saved = state,
        .saved_size = read_file("state", state, sizeof state),
        .save = save_state,
        .reset = (uint8_t)atoi(arguments[3]),
    };
    const lictor_slots slots = {
        .product = &product,
        .room = ROOM,
        .running = (uint8_t)running,
        .is_on_trial = (uint8_t)is_on_trial,
        .crashes = map_ram(),
        .write = write_slot,
        .read = read_slot,
        .try_idle = try_idle,
        .confirm = confirm,
        .restart = restart,
        .save = save_updates,
        .saved = updates,
        .saved_size = read_file("updates", updates, sizeof updates),
    };
    if (lictor_updates(&config, &slots) != LICTOR_OK) return LICTOR_RESET_UNKNOWN;
    fail_if_faulty();
    if (lictor_start(&config, memory, sizeof memory) != LICTOR_OK) return LICTOR_RESET_UNKNOWN;
    use_the_agent();
    do {
        lictor_delay_restart(exists("valve"));
    } while (lictor_poll(250) >= 0);
    return LICTOR_RESET_UNKNOWN;
}
