//! What the chip needs before the program touches its RAM. The boot loader uses this file too. It has only run in Renode.
//!
//! - The power supply must be configured, and its voltage ready. Later writes of `PWR_CR3` have no effect, and
//!   embassy's has the same value.
//! - Before revision V, reads from the AXI SRAM may be wrong unless only one is issued at a time (erratum 2.2.9).

core::arch::global_asm!(
    ".section .text.__pre_init, \"ax\"",
    ".global __pre_init",
    ".type __pre_init, %function",
    ".thumb_func",
    "__pre_init:",
    "    ldr r0, ={pwr}",
    "    ldr r1, [r0, #{cr3}]",
    "    orr r1, r1, #{ldoen}",
    "    str r1, [r0, #{cr3}]",
    "    ldr r2, ={tries}",
    "1:  ldr r1, [r0, #{csr1}]",
    "    tst r1, #{actvosrdy}",
    "    bne 2f",
    "    subs r2, #1",
    "    bne 1b",
    "2:  ldr r0, ={idcode}",
    "    ldr r1, [r0]",
    "    cmp r1, #{revision_v}",
    "    bhs 3f",
    "    ldr r0, ={axi_targ7_fn_mod}",
    "    movs r1, #1",
    "    str r1, [r0]",
    "3:  bx lr",
    ".ltorg",
    pwr = const 0x5802_4800,
    cr3 = const 0x0C,
    ldoen = const 1 << 1,
    csr1 = const 0x04,
    actvosrdy = const 1 << 13,
    // Some 100 ms at 64 MHz.
    tries = const 1_000_000,
    idcode = const 0x5C00_1000,
    revision_v = const 0x2000_0000,
    axi_targ7_fn_mod = const 0x5100_8108,
);
