/* A device that watches three keys, and shows each value as its node metadata: keys PAGE ADDRESS.
 * The value "swap" replaces the key of lictor_watch, and "end" removes a watch. It has its own logger. */
#include <stdio.h>
#include <string.h>

#include "lictor_port.h"

void lictor_port_log(int level, const char *line) { fprintf(stderr, "own logger %d: %s\n", level, line); }

static void show(const char *value, size_t size, void *key) {
    (void)size;
    lictor_meta(key, value);
    if (value && !strcmp(value, "swap")) lictor_watch("fourth", show, "fourth");
    if (value && !strcmp(value, "end")) {
        lictor_remove_watch(key);
        lictor_meta(key, NULL);
    }
}

int main(int count, char **arguments) {
    static char memory[LICTOR_MEMORY(16)], page[1024];
    FILE *file = count == 3 ? fopen(arguments[1], "rb") : NULL;
    if (!file) return 2;
    lictor_config config = {.address = arguments[2], .settings = page, .settings_size = fread(page, 1, sizeof page, file)};
    if (lictor_start(&config, memory, sizeof memory) != LICTOR_OK) return 1;
    lictor_watch("first", show, "first");
    lictor_add_watch("second", show, "second");
    lictor_add_watch("third", show, "third");
    while (lictor_poll(250) >= 0) {}
    return 0;
}
