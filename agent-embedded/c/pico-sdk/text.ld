/* The bounds of the section .text, by which `lictor device crashes` finds the ELF file. The SDK has no symbol for its end. */
lictor_pico_text_start = ADDR(.text);
lictor_pico_text_end = ADDR(.text) + SIZEOF(.text);
