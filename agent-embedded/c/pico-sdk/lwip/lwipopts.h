/* lwIP for Lictor, with room for two more connections and one more UDP port. To change it, copy it into the project. */
#ifndef LICTOR_LWIPOPTS_H
#define LICTOR_LWIPOPTS_H
#define NO_SYS 1
#define LWIP_SOCKET 0
#define LWIP_NETCONN 0
#define LWIP_DHCP 1
#define LWIP_DNS 1
#define LWIP_NETIF_HOSTNAME 1
#define DHCP_DOES_ARP_CHECK 0
#define LWIP_DHCP_DOES_ACD_CHECK 0
#define MEM_ALIGNMENT 4
#define MEM_SIZE 16000
#define TCP_MSS 1460
#define MEMP_NUM_TCP_PCB 8
#define MEMP_NUM_UDP_PCB 5
#define ARP_TABLE_SIZE 20
#endif
