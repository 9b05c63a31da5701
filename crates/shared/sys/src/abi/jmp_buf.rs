//! Reads the target stack pointer of a `longjmp` from x86-64 glibc's `jmp_buf`, undoing its pointer mangling.

use core::arch::asm;

/// Index of the stack pointer in a `jmp_buf` (glibc, `jmpbuf-offsets.h`).
const STACK: usize = 6;
/// The rotation in glibc's `PTR_MANGLE`.
const ROTATION: u32 = 17;

/// The stack pointer that a `longjmp` to `buffer` sets.
///
/// # Safety
/// `buffer` must be a glibc `jmp_buf` that `setjmp` has filled.
pub unsafe fn stack_pointer(buffer: *const u64) -> usize {
    let guard: u64;
    // SAFETY: `fs:0x30` is `pointer_guard`, part of glibc's ABI; the caller guarantees the buffer.
    unsafe {
        asm!("mov {}, fs:[0x30]", out(reg) guard, options(nostack, readonly, preserves_flags));
        (buffer.add(STACK).read().rotate_right(ROTATION) ^ guard) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::{ROTATION, STACK, stack_pointer};

    #[test]
    fn a_mangled_pointer_is_recovered() {
        // Demangling zero yields the guard, because rotating zero gives zero.
        let mut buffer = [0u64; 8];
        // SAFETY: a buffer of the right size.
        let guard = unsafe { stack_pointer(buffer.as_ptr()) } as u64;
        buffer[STACK] = (0x7fff_1234_5678 ^ guard).rotate_left(ROTATION);
        // SAFETY: as above.
        assert_eq!(unsafe { stack_pointer(buffer.as_ptr()) }, 0x7fff_1234_5678);
    }
}
