/* The network of the tests is a part of 127.0.0.0/8, for which lwIP has no route of its own. */
#define LWIP_HOOK_IP4_ROUTE(to) (netif_default && !ip4_addr_isany_val(*netif_ip4_addr(netif_default)) ? netif_default : NULL)
