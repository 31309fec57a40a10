/* The trial on Linux: trial INPUT ADDRESS. The file INPUT has a page of settings in 1,024 bytes, and then saved state. */
#define _DEFAULT_SOURCE
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "trial.h"

void say_text(const char *start, const char *text) { fprintf(stderr, "%s%s\n", start, text); }
void trial_renew_lease(void) {}

void say(const char *format, ...) {
    char line[128];
    va_list rest;
    va_start(rest, format);
    vsnprintf(line, sizeof line, format, rest);
    va_end(rest);
    say_text("", line);
}

static void *other_task(void *arg) {
    for (lictor_state state; lictor_status(&state) == LICTOR_OK; sleep(1)) trial_tick();
    return arg;
}

int main(int count, char **arguments) {
    /* Both are on the heap, so that valgrind sees every access outside of them, and after their end. */
    char *input = malloc(1024 + LICTOR_SAVED_SIZE), *memory = malloc(LICTOR_MEMORY(16));
    FILE *file = count == 3 ? fopen(arguments[1], "rb") : NULL;
    if (!file || !fread(input, 1024 + LICTOR_SAVED_SIZE, 1, file)) return 2;
    fclose(file);
    lictor_config config = {.board = "linux", .address = arguments[2], .settings = input, .settings_size = 1024};
    config.saved = input + 1024;
    config.saved_size = LICTOR_SAVED_SIZE;
    if (trial_start(&config, memory, LICTOR_MEMORY(16)) != LICTOR_OK) return 1;
    free(input);

    pthread_t other;
    pthread_create(&other, NULL, other_task, NULL);
    while (lictor_poll(250) >= 0) {}
    free(memory);
    pthread_join(other, NULL);
    say("stopped");
    return 0;
}
