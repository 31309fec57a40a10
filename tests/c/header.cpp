// The six lines in C++11, which has no designated initializers. It is linked, but not run.
#include "lictor.h"
#include "lictor_ota.h"
#include "lictor_port.h"

extern const lictor_product product = LICTOR_PRODUCT("a-name-of-twenty-let");

int main() {
    static char memory[LICTOR_MEMORY(16)];
    lictor_config config = {};
    config.name = "kitchen";
    if (lictor_start(&config, memory, sizeof memory) != LICTOR_OK) return 1;
    lictor_service("thermo", 80, "indoor");
    lictor_check("thermo", "sensor", 5, [](char *, size_t, void *) -> int { return LICTOR_PASSING; }, nullptr);
    while (lictor_poll(250) >= 0) {}
}
