/* Random numbers, resets, the board's address, and the library's stack. */
#include <string.h>

#include "hardware/structs/vreg_and_chip_reset.h"
#include "hardware/watchdog.h"
#include "parts.h"
#include "pico/rand.h"
#include "pico/unique_id.h"

#if PICO_CYW43_ARCH_THREADSAFE_BACKGROUND && CYW43_LWIP
#error "Lictor needs pico_cyw43_arch_lwip_poll: the background mode runs lwIP in an interrupt"
#endif
static_assert(LICTOR_PICO_STACK >= 8192, "Lictor needs a LICTOR_PICO_STACK of at least 8192");

/* A register that survives every reset but those by the power and the RUN pin, and its values. */
#define MARK (watchdog_hw->scratch[0])
enum { RUNNING = 0x72756e73, REQUESTED = 0x72657175, CRASHED = 0x63726173 };
/* It is at the far end of the stack. */
#define GUARD 0x6c6963746f722121u
/* Each byte of the stack has this value until its first use. */
enum { PAINT = 0xcc };

static uint8_t reset_reason;
static bool has_crashed;
static uint64_t stack[LICTOR_PICO_STACK / sizeof(uint64_t)] __attribute__((section(".uninitialized_data.lictor_stack")));

int lictor_port_random(uint8_t *bytes, size_t size) {
    for (size_t at = 0; at < size; at += sizeof(uint64_t)) {
        const uint64_t word = get_rand_64();
        memcpy(bytes + at, &word, MIN(size - at, sizeof word));
    }
    return LICTOR_OK;
}

static void reboot(void) {
    watchdog_reboot(0, 0, 0);
    for (;;) tight_loop_contents();
}

void lictor_pico_restart_after_crash(void) {
    MARK = CRASHED;
    reboot();
}

void lictor_port_panic(void) {
    /* The handler records a breakpoint as a panic. */
    if (lictor_pico_records_faults()) __breakpoint();
    lictor_pico_restart_after_crash();
}

void lictor_pico_restart(void *arg) {
    (void)arg;
    MARK = REQUESTED;
    reboot();
}

void lictor_pico_restart_for_update(uint32_t trial) {
    MARK = trial;
    reboot();
}

static uint8_t read_reset_reason(void) {
    const uint32_t mark = MARK;
    if (watchdog_enable_caused_reboot()) return LICTOR_RESET_WATCHDOG;
    if (mark == REQUESTED) return LICTOR_RESET_REQUESTED;
    if (mark == RUNNING || mark == CRASHED) return LICTOR_RESET_SOFTWARE;
    /* The boot ROM restarts in this way after it has written a UF2 file. So does an update, whose mark the boot loader clears. */
    if (watchdog_caused_reboot()) return LICTOR_RESET_UPDATE;
    const bool has_power_on = vreg_and_chip_reset_hw->chip_reset & VREG_AND_CHIP_RESET_CHIP_RESET_HAD_POR_BITS;
    return has_power_on ? LICTOR_RESET_POWER_ON : LICTOR_RESET_PIN;
}

/* watchdog_enable overwrites the register that watchdog_enable_caused_reboot reads. So this function runs before main, and
 * before the firmware's constructors: 101 is the first priority that the compiler does not reserve. */
__attribute__((constructor(101))) static void save_reset_reason(void) {
    reset_reason = read_reset_reason();
    has_crashed = MARK == CRASHED;
    MARK = RUNNING;
}

uint8_t lictor_pico_reset_reason(void) { return reset_reason; }

bool lictor_pico_has_crashed(void) { return has_crashed; }

const uint8_t *lictor_pico_mac(void) {
    static uint8_t mac[6];
    if (!mac[0]) {
        pico_unique_board_id_t board;
        pico_get_unique_board_id(&board);
        mac[0] = 2; /* locally administered */
        for (size_t at = 0; at < sizeof board.id; at++) mac[1 + (at + 2) % 5] ^= board.id[at];
    }
    return mac;
}

/* The SDK has 4 KB for the stack of each core, so the library would overwrite that of core 1. */
__attribute__((naked, noinline)) static int call_with_stack(__unused int (*work)(void), __unused void *top) {
    __asm__("push {r4, lr}\n"
            "mov r4, sp\n"
            "mov sp, r1\n"
            "blx r0\n"
            "mov sp, r4\n"
            "pop {r4, pc}");
}

int lictor_pico_on_stack(int (*work)(void)) {
    stack[0] = GUARD;
    const int result = call_with_stack(work, stack + count_of(stack));
    if (stack[0] != GUARD) {
        lictor_pico_fail(LICTOR_FULL, "the stack has overflowed: raise LICTOR_PICO_STACK");
        lictor_port_panic();
    }
    return result;
}

lictor_range lictor_pico_stack(void) { return (lictor_range){stack, stack + count_of(stack)}; }

__attribute__((constructor(101))) static void paint_stack(void) { memset(stack, PAINT, sizeof stack); }

size_t lictor_pico_used_stack(void) {
    const uint8_t *bytes = (const uint8_t *)stack;
    size_t unused = sizeof stack[0];
    while (unused < sizeof stack && bytes[unused] == PAINT) unused++;
    return sizeof stack - unused;
}
