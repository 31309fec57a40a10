/* The trial on Linux: trial INPUT [ADDRESS]. The file INPUT has a page of settings in 1,024 bytes, and then saved state.
 * A file beside the program stands for RAM that survives a reset. */
#define _DEFAULT_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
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
    FILE *file = count == 2 || count == 3 ? fopen(arguments[1], "rb") : NULL;
    if (!file || !fread(input, 1024 + LICTOR_SAVED_SIZE, 1, file)) return 2;
    fclose(file);
    char path[4096];
    snprintf(path, sizeof path, "%s.ram", arguments[0]);
    const int ram = open(path, O_RDWR | O_CREAT, 0600);
    if (ram < 0 || ftruncate(ram, TRIAL_RETAINED)) return 2;
    trial_retained = mmap(NULL, TRIAL_RETAINED, PROT_READ | PROT_WRITE, MAP_SHARED, ram, 0);
    if (trial_retained == MAP_FAILED) return 2;
    lictor_config config = {.board = "linux", .address = arguments[2], .settings = input, .settings_size = 1024};
    config.saved = input + 1024;
    config.saved_size = LICTOR_SAVED_SIZE;
    int started;
    while ((started = trial_start(&config, memory, LICTOR_MEMORY(16))) == LICTOR_AGAIN) sleep(1);
    if (started != LICTOR_OK) return 1;
    free(input);

    pthread_t other;
    pthread_create(&other, NULL, other_task, NULL);
    while (lictor_poll(250) >= 0) {}
    free(memory);
    pthread_join(other, NULL);
    say("stopped");
    return 0;
}
