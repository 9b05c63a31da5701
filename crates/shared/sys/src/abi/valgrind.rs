//! Detects whether this process runs under Valgrind.
//!
//! Valgrind recognises a sequence of instructions that has no effect on a real processor (its manual, chapter 3, "The
//! client request mechanism").

use core::arch::asm;

/// `RUNNING_ON_VALGRIND`
const RUNNING_ON_VALGRIND: u64 = 0x1001;

/// Whether this process runs under Valgrind.
pub fn is_emulating() -> bool {
    let request = [RUNNING_ON_VALGRIND, 0, 0, 0, 0, 0];
    let mut answer = 0u64;
    // SAFETY: natively rdi is rotated by 128 bits, which leaves it unchanged, and rbx is exchanged with itself.
    // Valgrind reads the six words at rax and writes rdx.
    unsafe {
        asm!(
            "rol rdi, 3",
            "rol rdi, 13",
            "rol rdi, 61",
            "rol rdi, 51",
            "xchg rbx, rbx",
            in("rax") request.as_ptr(),
            inout("rdx") answer,
            in("rdi") 0,
            options(nostack),
        );
    }
    answer != 0
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_processor_is_not_valgrind() {
        assert!(!super::is_emulating());
    }
}
