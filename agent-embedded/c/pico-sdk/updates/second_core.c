/* lictor_pico_start writes the flash, and projects often launch core 1 only after it, or just before. The SDK refuses a write
 * until that core has called flash_safe_execute_core_init, even if it does not run. */
#include "updates.h"

#if LIB_PICO_MULTICORE
#include "pico/flash.h"
#include "pico/multicore.h"
#include "pico/time.h"

/* How long the other core may take from its launch to that call. */
enum { INIT_MS = 2000 };

static bool is_launched;

void __real_multicore_launch_core1(void (*entry)(void));
void __real_multicore_launch_core1_with_stack(void (*entry)(void), uint32_t *stack, size_t size);
void __real_multicore_launch_core1_raw(void (*entry)(void), uint32_t *stack, uint32_t vectors);

void __wrap_multicore_launch_core1(void (*entry)(void)) {
    is_launched = true;
    __real_multicore_launch_core1(entry);
}

void __wrap_multicore_launch_core1_with_stack(void (*entry)(void), uint32_t *stack, size_t size) {
    is_launched = true;
    __real_multicore_launch_core1_with_stack(entry, stack, size);
}

void __wrap_multicore_launch_core1_raw(void (*entry)(void), uint32_t *stack, uint32_t vectors) {
    is_launched = true;
    __real_multicore_launch_core1_raw(entry, stack, vectors);
}

bool lictor_pico_awaits_second_core(void) { return !is_launched; }

void lictor_pico_wait_for_other_core(void) {
#if PICO_FLASH_ASSUME_CORE1_SAFE || LIB_FREERTOS_KERNEL
    /* The SDK needs no such call then. */
    return;
#endif
    const absolute_time_t end = make_timeout_time_ms(INIT_MS);
    while (is_launched && !multicore_lockout_victim_is_initialized(!get_core_num()) && !time_reached(end)) sleep_ms(1);
}
#else
bool lictor_pico_awaits_second_core(void) { return false; }

void lictor_pico_wait_for_other_core(void) {}
#endif
