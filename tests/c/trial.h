/* One application for all three ports. It uses every function of the library, and prints what happens. */
#include "lictor.h"

/* Each system defines these. */
void say(const char *format, ...);
void say_text(const char *start, const char *text);
void trial_renew_lease(void);

/* RAM that a reset leaves as it is. A system that has some sets this before trial_start. */
extern char *trial_retained;
enum { TRIAL_RETAINED = 2048 };

/* Completes the configuration, and starts the agent with its service. */
int trial_start(lictor_config *config, void *memory, size_t size);
/* To be called every second, from another task if there are tasks. */
void trial_tick(void);
