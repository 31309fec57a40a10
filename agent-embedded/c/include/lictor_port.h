/* What the library needs from the firmware. The files in port/ define these functions. None has a default, so firmware
 * without a source of entropy does not link. No function may call the library.
 *
 * A port that works today keeps working: later releases add no function that it must define.
 *
 * SPDX-License-Identifier: MIT OR Apache-2.0 */
#ifndef LICTOR_PORT_H
#define LICTOR_PORT_H
#include "lictor.h"
#ifdef __cplusplus
extern "C" {
#endif

/* The system. Every task that calls the library may call these. */
uint32_t lictor_port_millis(void);                   /* never goes back, but may wrap around */
int lictor_port_random(uint8_t *bytes, size_t size); /* real entropy and LICTOR_OK, or LICTOR_SYSTEM */
int lictor_port_address(uint8_t ip[4]);              /* LICTOR_OK, or LICTOR_AGAIN: none yet */
void lictor_port_lock(void);                         /* a mutex; never nested, and not only for short times */
void lictor_port_unlock(void);
void lictor_port_log(int level, const char *line);   /* 1 error, 2 warning, 3 info; the line has no newline */
void lictor_port_panic(void);                        /* a bug in the library: restart the device */

/* The network. Only lictor_start and lictor_poll call these. A socket is a number from 0. Only resolve and wait may
 * block; the others return LICTOR_AGAIN instead. Any other negative result means that the socket is of no more use,
 * and LICTOR_REFUSED that the peer has refused the connection. */
enum { LICTOR_SOCKETS = 9 }; /* the most that are open at once */
enum { LICTOR_READ = 1, LICTOR_WRITE = 2 };
typedef struct { int socket, wants; } lictor_interest;

/* UDP. The address 0.0.0.0 means all. bind returns a socket, the others a number of bytes. */
int lictor_port_bind(const lictor_address *own);
int lictor_port_send_to(int socket, const uint8_t *bytes, size_t size, const lictor_address *to);
int lictor_port_receive_from(int socket, uint8_t *bytes, size_t size, lictor_address *from);

/* TCP. The first three return a socket. connect only begins; connected returns LICTOR_OK when it has succeeded. */
int lictor_port_listen(const lictor_address *own);
int lictor_port_accept(int socket, lictor_address *from);
int lictor_port_connect(const lictor_address *to);
int lictor_port_connected(int socket);
int lictor_port_send(int socket, const uint8_t *bytes, size_t size); /* the number of bytes taken */
int lictor_port_receive(int socket, uint8_t *bytes, size_t size);    /* 0: the peer has finished */

/* Closes any socket. Bytes that send has taken are still delivered. */
void lictor_port_close(int socket);
/* LICTOR_OK or LICTOR_UNKNOWN. After LICTOR_AGAIN, it is called again with the same name, for up to 10 s. If the name has
 * several addresses, and ip is not 0.0.0.0 at the call, the port should return the lowest one that is not below ip, or else
 * the lowest of all. The device then tries them in turn. */
int lictor_port_resolve(const char *name, uint8_t ip[4]);
/* Sleeps until a socket can do what it wants, for at most ms. It may return early, even at once.
 * count is 0 while a remote device has no connection. */
void lictor_port_wait(const lictor_interest *list, size_t count, int ms);

/* A port may leave out each of the following functions. Define them in a file that has one of the others, because a linker takes
 * no file from a static library for their sake. Only lictor_start and lictor_poll call them, and none may block. Since 0.5. */

/* LICTOR_OK, or LICTOR_AGAIN: there is no cable, or no Wi-Fi network. */
int lictor_port_link(void);
/* The device has lost all servers: asks the DHCP server whether the lease still holds, and keeps the address meanwhile. */
void lictor_port_renew(void);

typedef struct {
    uint8_t addresses[3][4]; /* DNS servers; unused places have zeros */
    uint8_t search_option;   /* the DHCP option with the search domains: 119, or else 15; 0: none */
    uint8_t search_size;
    uint8_t search[96];      /* the start of its data */
} lictor_name_servers;
/* Fills in servers, which is all zeros. After LICTOR_OK, the library looks up names itself, also by multicast DNS, through a
 * socket of lictor_port_bind with port 0. After any other result, it calls lictor_port_resolve. */
int lictor_port_name_servers(lictor_name_servers *servers);

#ifdef __cplusplus
}
#endif
#endif
