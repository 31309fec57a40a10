/* Prints the library's lines, and keeps what the firmware prints for `lictor device logs`. */
#include <stdio.h>

#include "parts.h"
#include "pico/stdio/driver.h"

enum { ERROR = 1, WARNING = 2, INFO = 3 };

/* The ring has the line that is being printed. */
static bool is_kept;

void lictor_port_log(int level, const char *line) {
    is_kept = true;
    printf("lictor: %s%s\n", level == ERROR ? "error: " : level == WARNING ? "warning: " : "", line);
    is_kept = false;
}

int lictor_pico_fail(int result, const char *why) {
    lictor_log(ERROR, why);
    lictor_port_log(ERROR, why);
    return result;
}

static void keep_text(const char *text, int size) {
    static char line[160];
    static size_t length;
    if (is_kept) return;
    for (int at = 0; at < size; at++) {
        if (text[at] == '\n') {
            line[length] = 0;
            if (length) lictor_log(INFO, line);
            length = 0;
        } else if (text[at] != '\r' && length < sizeof line - 1) {
            line[length++] = text[at];
        }
    }
}

void lictor_pico_keep_log(void) {
    static char __uninitialized_ram(ring)[LICTOR_PICO_LOG_RING];
    static stdio_driver_t driver = {.out_chars = keep_text};
    lictor_log_ring(ring, sizeof ring);
    stdio_set_driver_enabled(&driver, true);
}
