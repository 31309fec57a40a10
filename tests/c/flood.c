/* The name of a seed is looked up although datagrams never stop arriving: flood ADDRESS.
 * This file replaces getaddrinfo, so that it sees the look-up. */
#define _DEFAULT_SOURCE
#include <arpa/inet.h>
#include <assert.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "lictor.h"

/* One call of lictor_poll takes fewer datagrams than BURST. */
enum { BURST = 100, GOSSIP_PORT = 8301, TIMEOUT_SECONDS = 30 };

static int is_looked_up;

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    (void)service, (void)hints, (void)found;
    is_looked_up = !strcmp(name, "seed.example");
    return EAI_NONAME;
}

int main(int count, char **arguments) {
    static char memory[LICTOR_MEMORY(16)];
    assert(count == 2);
    const lictor_config config = {.name = "a", .address = arguments[1], .join = "seed.example"};
    assert(lictor_start(&config, memory, sizeof memory) == LICTOR_OK);

    struct sockaddr_in agent = {.sin_family = AF_INET, .sin_port = htons(GOSSIP_PORT)};
    assert(inet_pton(AF_INET, arguments[1], &agent.sin_addr) == 1);
    const int sender = socket(AF_INET, SOCK_DGRAM, 0);
    /* On a connected socket, send fails if the agent does not listen there. */
    assert(connect(sender, (const struct sockaddr *)&agent, sizeof agent) == 0);

    const time_t deadline = time(NULL) + TIMEOUT_SECONDS;
    while (!is_looked_up) {
        assert(time(NULL) < deadline);
        for (int sent = 0; sent < BURST; sent++) assert(send(sender, "?", 1, 0) == 1);
        assert(lictor_poll(0) >= 0);
    }
    puts("all right");
    return 0;
}
