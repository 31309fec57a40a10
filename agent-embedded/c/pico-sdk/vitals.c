/* The least free heap, and the deepest use of the library's stack. */
#include "parts.h"
#include "pico/time.h"

enum { INTERVAL_MS = 5000 };

/* The heap, from the SDK's linker script. */
extern char end[], __StackLimit[];
/* The most bytes that newlib's malloc has taken of it. Other C libraries lack this. mallinfo and sbrk would miss short peaks,
 * and the SDK's lock does not guard them against the other core. */
extern unsigned long __malloc_max_sbrked_mem __attribute__((weak));

void lictor_pico_note_vitals(void) {
    static absolute_time_t next;
    if (!time_reached(next)) return;
    next = make_timeout_time_ms(INTERVAL_MS);
    if (&__malloc_max_sbrked_mem) lictor_note_free_heap((size_t)(__StackLimit - end) - __malloc_max_sbrked_mem);
    lictor_note_used_stack(lictor_pico_used_stack());
}
