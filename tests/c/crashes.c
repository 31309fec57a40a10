/* A device with a crash to report, and a heap that leaks: crashes PAGE ADDRESS. Its code is a page at a fixed address. */
#define _DEFAULT_SOURCE
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

#include "lictor.h"

enum { CODE = 0x10000000, CODE_SIZE = 4096, RAM_CODE = 0x20000000 };
/* A value of mcause. */
enum { LOAD_ACCESS_FAULT = 5 };

static lictor_crash_memory retained;

static int crash(void) {
    static const lictor_range code[] = {{(void *)CODE, (void *)(CODE + CODE_SIZE)}, {(void *)RAM_CODE, (void *)(RAM_CODE + 256)}};
    static const uint32_t stack[] = {7, CODE + 0x200, CODE + 2 * CODE_SIZE, RAM_CODE + 0x30, CODE + 0x400};
    /* The last word is above the top of the stack. */
    const lictor_crash fault = {LICTOR_CRASH_RISC_V, LOAD_ACCESS_FAULT, 0xbad0, CODE + 0x100, 0, {stack, stack + 4}};
    if (mmap((void *)CODE, CODE_SIZE, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) != (void *)CODE) return LICTOR_SYSTEM;
    const int result = lictor_report_crashes(&retained, code, 2);
    lictor_crashed(&fault);
    lictor_crashed(&fault);
    return result;
}

int main(int count, char **arguments) {
    static char memory[LICTOR_MEMORY(4)], page[1024];
    FILE *file = count == 3 ? fopen(arguments[1], "rb") : NULL;
    if (!file || crash() != LICTOR_OK) return 2;
    const lictor_config config = {.address = arguments[2], .settings = page, .settings_size = fread(page, 1, sizeof page, file)};
    size_t heap = 900000;
    lictor_set_signal(-61);
    lictor_note_free_heap(heap);
    lictor_note_used_stack(7001);
    if (lictor_start(&config, memory, sizeof memory) != LICTOR_OK) return 1;
    lictor_set_battery(1000);
    lictor_set_battery(-1);

    lictor_crash_memory sent = retained;
    while (lictor_poll(250) >= 0) {
        lictor_note_free_heap(heap -= 100);
        if (memcmp(&sent, &retained, sizeof sent)) fputs("the report is cleared\n", stderr);
        sent = retained;
    }
    return 0;
}
