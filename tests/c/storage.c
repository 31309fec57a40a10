/* A device with unreliable storage: storage PAGE ADDRESS. It saves to the file "state" in the current directory.
 *
 * While the file "hangs" exists, saving other keys blocks before it has stored anything. While "fails" exists, it stores
 * them and reports an error, as after a failed fsync. In both cases it creates the file "reached". */
#define _DEFAULT_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lictor.h"

/* In saved state, each key follows its length from this byte on. A zero ends the list. */
enum { KEYS = 57 };

static int exists(const char *path) { return access(path, F_OK) == 0; }

static void write_file(const char *path, const void *bytes, size_t size) {
    FILE *file = fopen("new", "wb");
    if (!file || fwrite(bytes, 1, size, file) != size || fclose(file) || rename("new", path)) abort();
}

static int save(const void *bytes, size_t size, void *arg) {
    static uint8_t stored[LICTOR_SAVED_SIZE];
    const uint8_t *state = bytes;
    size_t end = KEYS;
    (void)arg;
    while (state[end]) end += 1u + state[end];
    const int has_other_keys = memcmp(state + KEYS, stored + KEYS, end + 1 - KEYS) != 0;
    const int fails = has_other_keys && exists("fails");
    if (has_other_keys && exists("hangs")) {
        write_file("reached", "", 0);
        while (exists("hangs")) usleep(10000);
    }
    memcpy(stored, bytes, size);
    write_file("state", bytes, size);
    if (fails) write_file("reached", "", 0);
    return fails ? LICTOR_SYSTEM : LICTOR_OK;
}

int main(int count, char **arguments) {
    static char memory[LICTOR_MEMORY(4)], page[1024];
    FILE *file = count == 3 ? fopen(arguments[1], "rb") : NULL;
    if (!file) return 2;
    lictor_config config = {.address = arguments[2], .settings = page, .save = save};
    config.settings_size = fread(page, 1, sizeof page, file);
    if (lictor_start(&config, memory, sizeof memory) != LICTOR_OK) return 1;
    while (lictor_poll(250) >= 0) {}
    return 0;
}
