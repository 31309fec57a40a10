//! `memcpy` and `memmove` for programs that are linked with musl on x86-64, as packages are.
//!
//! Those of musl use the processor's string instructions, which take long to begin. An answer in JSON is made of pieces
//! of a few bytes, so that a long list spent half of its time there. No crate replaces them: those of the compiler's
//! own library use the same instructions.

use std::arch::naked_asm;

// The linker takes a function from the C library only if the program does not have it.
#[cfg(not(test))]
std::arch::global_asm!(".globl memmove", "memmove: jmp {copy}", copy = sym copy);

/// Copies `len` bytes, and returns `to`. Both places may overlap. This is assembly, because the compiler would turn the
/// same in Rust into a call of `memcpy`.
///
/// # Safety
/// `len` bytes must be readable at `from`, and writable at `to`.
#[unsafe(naked)]
#[cfg_attr(not(test), unsafe(export_name = "memcpy"))]
unsafe extern "sysv64" fn copy(to: *mut u8, from: *const u8, len: usize) -> *mut u8 {
    // `to` is in rdi, `from` in rsi and `len` in rdx. Up to 32 bytes are two pieces of the same size, one at each end,
    // which are both read before one is written.
    naked_asm!(
        "mov rax, rdi",
        "cmp rdx, 32; ja 6f",
        "cmp edx, 16; jae 5f",
        "cmp edx, 8; jae 4f",
        "cmp edx, 4; jae 3f",
        "test edx, edx; jz 2f",
        // One to three bytes: the first, the middle and the last one.
        "mov r8d, edx; shr r8d, 1",
        "movzx ecx, byte ptr [rsi]; movzx r9d, byte ptr [rsi + r8]; movzx esi, byte ptr [rsi + rdx - 1]",
        "mov [rdi], cl; mov [rdi + r8], r9b; mov [rdi + rdx - 1], sil",
        "2: ret",
        "3: mov ecx, [rsi]; mov esi, [rsi + rdx - 4]",
        "mov [rdi], ecx; mov [rdi + rdx - 4], esi; ret",
        "4: mov rcx, [rsi]; mov rsi, [rsi + rdx - 8]",
        "mov [rdi], rcx; mov [rdi + rdx - 8], rsi; ret",
        "5: movups xmm0, [rsi]; movups xmm1, [rsi + rdx - 16]",
        "movups [rdi], xmm0; movups [rdi + rdx - 16], xmm1; ret",
        // More are copied in steps of 32 bytes: backwards if `to` is inside the source.
        "6: mov rcx, rdi; sub rcx, rsi; cmp rcx, rdx; jb 8f",
        // The last step may overlap the one before it, so its bytes are read first.
        "movups xmm2, [rsi + rdx - 32]; movups xmm3, [rsi + rdx - 16]",
        "lea rcx, [rdi + rdx - 32]",
        "7: movups xmm0, [rsi]; movups xmm1, [rsi + 16]",
        "movups [rdi], xmm0; movups [rdi + 16], xmm1",
        "add rsi, 32; add rdi, 32; cmp rdi, rcx; jb 7b",
        "movups [rcx], xmm2; movups [rcx + 16], xmm3; ret",
        "8: movups xmm2, [rsi]; movups xmm3, [rsi + 16]",
        "9: movups xmm0, [rsi + rdx - 32]; movups xmm1, [rsi + rdx - 16]",
        "movups [rdi + rdx - 32], xmm0; movups [rdi + rdx - 16], xmm1",
        "sub rdx, 32; cmp rdx, 32; ja 9b",
        "movups [rdi], xmm2; movups [rdi + 16], xmm3; ret",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_is_copied_to_every_place_and_nothing_else_changes() {
        const LONGEST: usize = 200;
        let before: Vec<u8> = (0..3 * LONGEST + 2).map(|at| (at % 251) as u8).collect();
        let from = LONGEST + 1;
        for len in 0..=LONGEST {
            for to in 0..=before.len() - len {
                let (mut copied, mut expected) = (before.clone(), before.clone());
                expected.copy_within(from..from + len, to);
                let start = copied.as_mut_ptr();
                // SAFETY: both ranges are in `copied`, as `copy_within` has just checked for its twin.
                let returned = unsafe { copy(start.add(to), start.add(from), len) };
                assert_eq!(returned, start.wrapping_add(to));
                assert!(copied == expected, "{len} bytes to {to}");
            }
        }
    }
}
