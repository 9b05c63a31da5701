//! The assembly of an interceptor of `vfork`.
//!
//! The child returns first and overwrites the stack below its caller's frame. So no frame may exist across the system
//! call, and the return address waits in a register, as it does in glibc.

/// Defines an exported `vfork`.
///
/// `$before` is an `extern "C" fn() -> bool`. If it returns false, the call goes to `$fallback`. Otherwise the system
/// call is made, and both processes return what `$after`, an `extern "C" fn(isize) -> c_int`, makes of its result.
#[macro_export]
macro_rules! vfork_front {
    ($name:ident, $before:path, $after:path, $fallback:path) => {
        #[doc = concat!("`", stringify!($name), "`")]
        ///
        /// # Safety
        /// As for `vfork`.
        #[unsafe(no_mangle)]
        #[unsafe(naked)]
        pub unsafe extern "C" fn $name() {
            core::arch::naked_asm!(
                ".cfi_startproc",
                "sub rsp, 8",
                ".cfi_adjust_cfa_offset 8",
                "call {before}",
                "add rsp, 8",
                ".cfi_adjust_cfa_offset -8",
                "test al, al",
                "jz {fallback}",
                "pop rdi",
                ".cfi_adjust_cfa_offset -8",
                ".cfi_register rip, rdi",
                "mov eax, {number}",
                "syscall",
                "push rdi",
                ".cfi_adjust_cfa_offset 8",
                ".cfi_restore rip",
                "mov rdi, rax",
                "jmp {after}",
                ".cfi_endproc",
                before = sym $before,
                after = sym $after,
                fallback = sym $fallback,
                number = const $crate::linux::syscall::number::VFORK,
            )
        }
    };
}
