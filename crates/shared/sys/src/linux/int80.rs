//! System calls through `int 0x80`, the 32-bit ABI, which 64-bit programs can use too. It has its own numbers and
//! argument registers.

use core::arch::asm;

/// Makes an `int 0x80` system call on behalf of the program.
///
/// # Safety
/// As for the system call, under the 32-bit ABI.
pub unsafe fn call(number: u32, arguments: [u32; 6]) -> i32 {
    let [first, second, third, fourth, fifth, sixth] = arguments.map(u64::from);
    let result: u64;
    // SAFETY: guaranteed by the caller; rbx and rbp, which the compiler reserves, are restored.
    unsafe {
        asm!(
            "push rbp",
            "push rbx",
            "mov rbx, {first}",
            "mov rbp, {sixth}",
            "int 0x80",
            "pop rbx",
            "pop rbp",
            first = in(reg) first,
            sixth = in(reg) sixth,
            inlateout("rax") u64::from(number) => result,
            in("rcx") second,
            in("rdx") third,
            in("rsi") fourth,
            in("rdi") fifth,
        );
    }
    result as i32
}

impl super::signal::Context {
    /// The arguments of an `int 0x80` call: rbx, rcx, rdx, rsi, rdi and rbp.
    pub fn int80_arguments(&mut self) -> [u32; 6] {
        [3, 1, 2, 6, 7, 5].map(|register| *self.operand(register) as u32)
    }
}
