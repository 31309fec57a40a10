/* A device that requires the encrypted channel in its configuration: requires ADDRESS JOIN KEY */
#include "lictor.h"

int main(int count, char **arguments) {
    static char memory[LICTOR_MEMORY(4)];
    if (count != 4) return 2;
    lictor_config config = {.name = "kitchen", .address = arguments[1], .join = arguments[2], .key = arguments[3]};
    config.token = "6c1c7f3e-8f0a-4a55-9d0b-2f1f6a9c0e11";
    config.require_channel = 1;
    if (lictor_start(&config, memory, sizeof memory) != LICTOR_OK) return 1;
    lictor_service("thermo", 80, NULL);
    while (lictor_poll(250) >= 0) {}
    return 0;
}
