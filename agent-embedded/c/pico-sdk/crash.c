/* Records hard faults. They include the SDK's panics and failed assertions, which end at a breakpoint: without a debugger, that
 * is a fault too. hang.c shares the entry of the handler. */
#include "hardware/exception.h"
#include "hardware/structs/scb.h"
#include "parts.h"

/* The words that the processor pushes for an exception, and the bit of xPSR that says it has skipped one to align the stack. */
enum { LR = 5, PC = 6, XPSR = 7, PUSHED_WORDS = 8 };
enum { HAS_PADDING = 1 << 9 };
/* The high byte of the instruction BKPT. */
enum { BREAKPOINT = 0xbe };
/* Bytes that are scanned of a stack whose top is unknown. */
enum { UNKNOWN_STACK = 4096 };

/* From text.ld, the SDK's linker script, and its crt0.S. */
extern char lictor_pico_text_start[], lictor_pico_text_end[];
extern char __data_start__[], __data_end__[];
extern char __default_isrs_start[], __default_isrs_end[];
extern const exception_handler_t __vectors[];

/* The SDK has some functions among the data in RAM. */
static const lictor_range code[] = {{lictor_pico_text_start, lictor_pico_text_end}, {__data_start__, __data_end__}};

static bool contains(lictor_range range, uintptr_t address) {
    return address >= (uintptr_t)range.start && address < (uintptr_t)range.end;
}

static const void *top_of_stack(uintptr_t sp) {
    const lictor_range own = lictor_pico_stack();
    if (contains(own, sp)) return own.end;
    if (sp < SRAM4_BASE) return (const void *)(sp + UNKNOWN_STACK);
    /* Core 1 has the lower one of the last two banks. Core 0 may overflow into it. */
    return (const void *)(get_core_num() == 1 ? SRAM5_BASE : SRAM_END);
}

/* After a wild jump, reading at pc would be a second fault, which stops the core. */
static bool is_breakpoint(uintptr_t pc) {
    return (contains(code[0], pc) || contains(code[1], pc)) && *(const uint16_t *)pc >> 8 == BREAKPOINT;
}

__attribute__((used)) static void on_exception(const uint32_t *pushed) {
    const uint32_t *sp = pushed + PUSHED_WORDS + (pushed[XPSR] & HAS_PADDING ? 1 : 0);
    lictor_crash crash = {.pc = pushed[PC], .lr = pushed[LR], .stack = {sp, top_of_stack((uintptr_t)sp)}};
    if (__get_current_exception() == SYSTICK_EXCEPTION) {
        lictor_pico_record_hang(&crash);
        return;
    }
    crash.cause = is_breakpoint(crash.pc) ? LICTOR_CRASH_PANIC : LICTOR_CRASH_CORTEX_M;
    lictor_crashed(&crash);
    lictor_pico_restart_after_crash();
}

/* Bit 2 of lr says on which of its two stacks the processor has pushed the registers. */
__attribute__((naked)) static void enter(void) {
    __asm__(".syntax unified\n"
            "mrs r0, msp\n"
            "mov r1, lr\n"
            "lsls r1, r1, #29\n"
            "bpl 1f\n"
            "mrs r0, psp\n"
            "1: ldr r1, =on_exception\n"
            "bx r1\n"
            ".ltorg");
}

static exception_handler_t *vector(enum exception_number number) { return (exception_handler_t *)scb_hw->vtor + number; }

bool lictor_pico_handles(enum exception_number number) { return *vector(number) == enter; }

/* A handler of the project stays, and so does a table in the flash. */
static void take(enum exception_number number) {
    const lictor_range defaults = {__default_isrs_start, __default_isrs_end};
    if (scb_hw->vtor >= SRAM_BASE && contains(defaults, (uintptr_t)*vector(number))) *vector(number) = enter;
}

static void give_back(enum exception_number number) {
    if (lictor_pico_handles(number)) *vector(number) = __vectors[number];
}

void lictor_pico_start_recording(void) {
    lictor_report_crashes(&lictor_pico_crash_memory, code, count_of(code));
    take(HARDFAULT_EXCEPTION);
    take(SYSTICK_EXCEPTION);
}

void lictor_pico_stop_recording(void) { give_back(HARDFAULT_EXCEPTION); }

bool lictor_pico_records_faults(void) { return lictor_pico_handles(HARDFAULT_EXCEPTION); }

/* The SDK panics if the project sets a handler where it finds another one than its default. */
exception_handler_t __real_exception_set_exclusive_handler(enum exception_number number, exception_handler_t handler);

exception_handler_t __wrap_exception_set_exclusive_handler(enum exception_number number, exception_handler_t handler) {
    give_back(number);
    return __real_exception_set_exclusive_handler(number, handler);
}
