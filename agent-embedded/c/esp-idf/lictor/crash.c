/* Records a crash before ESP-IDF's panic handler prints it and restarts the chip. */
#include "esp_attr.h"
#include "esp_private/panic_internal.h"
#include "parts.h"
#include "riscv/rvruntime-frames.h"
#include "soc/soc.h"

/* Bytes that are scanned of the stack. Only FreeRTOS knows its top, and the crash may have damaged its tables. */
enum { STACK_BYTES = 8192 };
/* ESP-IDF has cleared this bit of mcause for errors that an interrupt reports, such as those of the cache. */
#define IS_INTERRUPT 0x80000000u

/* From the linker script. The first two enclose the section .flash.text. */
extern char _stext[], _etext[], _iram_text_start[], _iram_text_end[];
/* The task watchdog has caused the panic. It only exists with CONFIG_ESP_TASK_WDT_EN. */
extern bool g_twdt_isr __attribute__((weak));

void lictor_esp_start_recording(void) {
    /* Unlike other RAM, this memory is at the same address after an update, unless the project's own use of it has changed. */
    static RTC_NOINIT_ATTR lictor_crash_memory memory;
    static const lictor_range code[] = {{_stext, _etext}, {_iram_text_start, _iram_text_end}};
    lictor_report_crashes(&memory, code, sizeof code / sizeof code[0]);
}

static lictor_range stack_at(uintptr_t sp) {
    if (sp < SOC_DRAM_LOW || sp >= SOC_DRAM_HIGH) return (lictor_range){NULL, NULL};
    const uintptr_t end = SOC_DRAM_HIGH - sp < STACK_BYTES ? SOC_DRAM_HIGH : sp + STACK_BYTES;
    return (lictor_range){(const void *)sp, (const void *)end};
}

/* It is not inlined, so that it takes no IRAM. */
__attribute__((noinline)) static void record(const panic_info_t *info) {
    const RvExcFrame *frame = info->frame;
    lictor_crash crash = {.pc = (uint32_t)frame->mepc, .lr = (uint32_t)frame->ra, .stack = stack_at((uintptr_t)frame->sp)};
    /* The task watchdog sets g_panic_abort too. */
    if (info->exception == PANIC_EXCEPTION_IWDT || (&g_twdt_isr && g_twdt_isr)) {
        crash.cause = LICTOR_CRASH_HANG;
    } else if (g_panic_abort) {
        crash.cause = LICTOR_CRASH_PANIC;
    } else {
        crash.cause = LICTOR_CRASH_RISC_V;
        crash.status = (uint32_t)frame->mcause | (info->pseudo_excause ? IS_INTERRUPT : 0);
        crash.address = (uint32_t)frame->mtval;
    }
    lictor_crashed(&crash);
}

void __real_esp_panic_handler(panic_info_t *info);

/* If the flash cannot be read, recording is a second crash, which then goes straight to ESP-IDF. */
IRAM_ATTR void __wrap_esp_panic_handler(panic_info_t *info) {
    static volatile bool is_nested;
    if (!is_nested) {
        is_nested = true;
        record(info);
    }
    __real_esp_panic_handler(info);
}
