/* Records a hang shortly before the watchdog's reset. The alarm for that is the SysTick of the core that feeds the watchdog,
 * because the project may need all alarms of the timer. */
#include "hardware/structs/systick.h"
#include "hardware/timer.h"
#include "hardware/watchdog.h"
#include "parts.h"

/* The time from the alarm to the reset. The report must be complete by then. */
enum { LEAD_US = 10000 };
/* With a shorter timeout, the alarm would take too much of the time for feeding. */
enum { SHORTEST_TIMEOUT_US = 50 * LEAD_US };
/* The watchdog counts twice in each microsecond (erratum RP2040-E1). */
enum { COUNTS_PER_US = 2 };

void __real_watchdog_update(void);

void __wrap_watchdog_update(void) {
    __real_watchdog_update();
    /* SysTick counts microseconds, unless the project has set it to count cycles. */
    const bool is_in_use = systick_hw->csr & M0PLUS_SYST_CSR_CLKSOURCE_BITS;
    const uint32_t timeout_us = (watchdog_hw->ctrl & WATCHDOG_CTRL_TIME_BITS) / COUNTS_PER_US;
    if (is_in_use || !lictor_pico_handles(SYSTICK_EXCEPTION) || timeout_us < SHORTEST_TIMEOUT_US) return;
    systick_hw->rvr = timeout_us - LEAD_US;
    systick_hw->cvr = 0;
    systick_hw->csr = M0PLUS_SYST_CSR_ENABLE_BITS | M0PLUS_SYST_CSR_TICKINT_BITS;
}

void lictor_pico_record_hang(lictor_crash *crash) {
    systick_hw->csr &= ~M0PLUS_SYST_CSR_TICKINT_BITS;
    if (!(watchdog_hw->ctrl & WATCHDOG_CTRL_ENABLE_BITS)) return;
    const lictor_crash_memory before = lictor_pico_crash_memory;
    const uint32_t start_us = time_us_32();
    crash->cause = LICTOR_CRASH_HANG;
    lictor_crashed(crash);
    while (time_us_32() - start_us < 2 * LEAD_US) tight_loop_contents();
    /* There was no reset, so the project has fed the watchdog in another way, such as from the other core. */
    lictor_pico_crash_memory = before;
}
