/* What the two emulated boards share. */
#include "lwip/netif.h"
#include "trial.h"

extern struct netif board_interface;

/* Each board defines these. */
void board_print(char letter);
/* Keeps the lines of several tasks apart. */
void board_lock(void);
void board_unlock(void);
void board_send(const uint8_t *frame, size_t size);

void board_network(netif_input_fn input);
void board_received(const uint8_t *frame, size_t size);
int board_start_agent(void);
