/* A device on Linux that offers the service thermo. Ctrl-C makes it leave the cluster.
 *
 *     thermometer kitchen.img                            with a page of `lictor device provision`
 *     JOIN=10.0.0.2 GOSSIP_KEY=... TOKEN=... thermometer   without one; its name is then kitchen
 *
 * With ADDRESS, it only listens on that address. It saves its state in thermometer.state, in the current directory. */
#define _DEFAULT_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "lictor.h"

#define STATE "thermometer.state"

static volatile sig_atomic_t is_interrupted;

static void on_signal(int number) { is_interrupted = number; }

static int read_sensor(char *text, size_t size, void *arg) {
    (void)arg;
    snprintf(text, size, "21 degrees");
    return LICTOR_PASSING;
}

/* Returns 0 if the file cannot be read. */
static size_t read_file(const char *path, void *bytes, size_t size) {
    FILE *file = fopen(path, "rb");
    if (!file) return 0;
    size = fread(bytes, 1, size, file);
    fclose(file);
    return size;
}

/* Writes a new file and renames it, so that a power cut leaves either the old or the new state. */
static int save(const void *bytes, size_t size, void *arg) {
    (void)arg;
    const int file = open(STATE ".new", O_WRONLY | O_CREAT | O_TRUNC, 0600), directory = open(".", O_RDONLY);
    const int is_saved = file >= 0 && write(file, bytes, size) == (ssize_t)size && fsync(file) == 0 &&
                         rename(STATE ".new", STATE) == 0 && fsync(directory) == 0;
    if (file >= 0) close(file);
    if (directory >= 0) close(directory);
    return is_saved ? LICTOR_OK : LICTOR_SYSTEM;
}

int main(int count, char **arguments) {
    static char memory[LICTOR_MEMORY(16)], page[1024], saved[LICTOR_SAVED_SIZE];
    lictor_config config = {
        .join = getenv("JOIN"),
        .key = getenv("GOSSIP_KEY"),
        .token = getenv("TOKEN"),
        .address = getenv("ADDRESS"),
        .board = "linux",
        .firmware = "1.0.0",
        .saved = saved,
        .saved_size = read_file(STATE, saved, sizeof saved),
        .save = save,
    };
    if (count == 2 && arguments[1][0] != '-') {
        config.settings = page;
        config.settings_size = read_file(arguments[1], page, sizeof page);
        if (!config.settings_size) {
            fprintf(stderr, "%s is empty, or cannot be read\n", arguments[1]);
            return 1;
        }
    } else if (count == 1 && config.join) {
        config.name = "kitchen";
    } else {
        fputs("Usage: [ADDRESS=IP] thermometer PAGE\n"
              "       [ADDRESS=IP] [GOSSIP_KEY=KEY] [TOKEN=TOKEN] JOIN=HOST[:PORT] thermometer\n", stderr);
        return 2;
    }

    int result;
    while ((result = lictor_start(&config, memory, sizeof memory)) == LICTOR_AGAIN) {
        fputs("The network has no address yet. To use a loopback address, set ADDRESS.\n", stderr);
        sleep(5);
    }
    if (result != LICTOR_OK) return 1;
    lictor_service("thermo", 80, "indoor");
    lictor_check("thermo", "sensor", 5, read_sensor, NULL);

    signal(SIGINT, on_signal);
    signal(SIGTERM, on_signal);
    while (lictor_poll(250) >= 0) {
        if (is_interrupted) lictor_leave();
    }
    return 0;
}
