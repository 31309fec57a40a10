/* CMakeLists.txt defines flash_start and ram_start. */
MEMORY {
    FLASH : ORIGIN = flash_start, LENGTH = 500K
    RAM : ORIGIN = ram_start, LENGTH = 192K
}
ENTRY(reset)
SECTIONS {
    .text : { KEEP(*(.first)) *(.text*) *(.rodata*) *(.srodata*) . = ALIGN(8); } > FLASH
    .data : { data_start = .; *(.data*) *(.sdata*) . = ALIGN(8); data_end = .; } > RAM AT > FLASH
    .bss (NOLOAD) : { *(.bss*) *(.sbss*) *(COMMON) bss_end = .; } > RAM
    /DISCARD/ : { *(.ARM.exidx*) *(.eh_frame*) }
}
data_source = LOADADDR(.data);
stack_top = ORIGIN(RAM) + LENGTH(RAM);
stack_bottom = stack_top - 24K;
board_input = flash_start + 504K;
