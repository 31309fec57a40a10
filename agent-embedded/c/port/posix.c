/* The system part of the port for Linux. The network part is sockets.c. */
#ifndef _DEFAULT_SOURCE
#define _DEFAULT_SOURCE
#endif
#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "lictor_port.h"

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

void lictor_port_lock(void) { pthread_mutex_lock(&lock); }
void lictor_port_unlock(void) { pthread_mutex_unlock(&lock); }
void lictor_port_panic(void) { abort(); }
int lictor_port_random(uint8_t *bytes, size_t size) { return getentropy(bytes, size) ? LICTOR_SYSTEM : LICTOR_OK; }

/* A program with its own logger defines this function too. */
__attribute__((weak)) void lictor_port_log(int level, const char *line) {
    fprintf(stderr, "lictor: %s%s\n", level == 1 ? "error: " : level == 2 ? "warning: " : "", line);
}

uint32_t lictor_port_millis(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint32_t)now.tv_sec * 1000u + (uint32_t)(now.tv_nsec / 1000000);
}

/* The first IPv4 address of a connected interface that is not a loopback address. */
int lictor_port_address(uint8_t ip[4]) {
    struct ifaddrs *all;
    int found = LICTOR_AGAIN;
    if (getifaddrs(&all)) return found;
    for (const struct ifaddrs *one = all; one && found != LICTOR_OK; one = one->ifa_next) {
        if (!one->ifa_addr || one->ifa_addr->sa_family != AF_INET || !(one->ifa_flags & IFF_RUNNING)) continue;
        memcpy(ip, &((const struct sockaddr_in *)(const void *)one->ifa_addr)->sin_addr, 4);
        if (ip[0] != 127) found = LICTOR_OK;
    }
    freeifaddrs(all);
    return found;
}
