/* Passes the library's lines to ESP-IDF's log, and those of ESP-IDF's log to `lictor device logs`. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "esp_attr.h"
#include "parts.h"

/* A project with its own logger defines this function too. */
__attribute__((weak)) void lictor_port_log(int level, const char *line) {
    ESP_LOG_LEVEL((esp_log_level_t)level, TAG, "%s", line);
}

esp_err_t lictor_esp_fail(esp_err_t error, const char *what) {
    char line[128];
    snprintf(line, sizeof line, "%s: %s", what, esp_err_to_name(error));
    lictor_log(ESP_LOG_ERROR, line);
    lictor_port_log(ESP_LOG_ERROR, line);
    return error;
}

#if CONFIG_LICTOR_COPY_LOG
static vprintf_like_t print = vprintf;

/* A line is "W (1234) tag: text\n", perhaps between the codes of a colour. It is not inlined, so that its buffer has left
 * the stack of the logging task before the line is printed. */
__attribute__((noinline)) static void keep_line(const char *format, va_list arguments) {
    static const char levels[] = "EWI";
    char line[160];
    vsnprintf(line, sizeof line, format, arguments);
    const char *time = strstr(line, " (");
    char *text = strstr(line, ") ");
    const char *level = time && time > line ? strchr(levels, time[-1]) : NULL;
    if (!level || !text) return;
    text += 2;
    text[strcspn(text, "\033\r\n")] = 0;
    /* The ring has the library's lines already. */
    if (strncmp(text, TAG ":", strlen(TAG ":")) != 0) lictor_log((int)(level - levels) + 1, text);
}

static int keep_and_print(const char *format, va_list arguments) {
    va_list copy;
    va_copy(copy, arguments);
    keep_line(format, copy);
    va_end(copy);
    return print(format, arguments);
}
#endif

void lictor_esp_keep_log(void) {
    static __NOINIT_ATTR char ring[CONFIG_LICTOR_LOG_RING];
    lictor_log_ring(ring, sizeof ring);
#if CONFIG_LICTOR_COPY_LOG
    print = esp_log_set_vprintf(keep_and_print);
#endif
}
