/* CMakeLists.txt sets NO_SYS, the kind of errno, and perhaps FULL_SEGMENTS. */
#define LWIP_SOCKET (!NO_SYS)
#define LWIP_NETCONN 0
#define SYS_LIGHTWEIGHT_PROT (!NO_SYS)
#define LWIP_COMPAT_SOCKETS 0
#define LWIP_POSIX_SOCKETS_IO_NAMES 0
#define LWIP_SOCKET_SELECT 0
#define LWIP_TIMEVAL_PRIVATE 0
#define LWIP_DHCP 1
#define DHCP_DOES_ARP_CHECK 0
#define LWIP_DNS 1
#define LWIP_STATS 0
#define SO_REUSE 1
#define MEM_ALIGNMENT 4
#ifdef FULL_SEGMENTS /* as with ESP-IDF and the Pico SDK */
#define TCP_MSS 1460
#define MEM_SIZE 16000
#else
#define MEM_SIZE 6000
#endif
#define PBUF_POOL_SIZE 12
#include "route.h"

/* What the library needs. lwIP's defaults are 4 sockets, 5 connections, 2 datagrams and 10 neighbours. */
#define MEMP_NUM_NETCONN 9
#define MEMP_NUM_TCP_PCB 8
#define MEMP_NUM_NETBUF 8
#define ARP_TABLE_SIZE 16

#define TCPIP_THREAD_STACKSIZE 512
#define TCPIP_THREAD_PRIO 4
#define TCPIP_MBOX_SIZE 16
#define DEFAULT_UDP_RECVMBOX_SIZE 6
#define DEFAULT_TCP_RECVMBOX_SIZE 8
#define DEFAULT_ACCEPTMBOX_SIZE 2
