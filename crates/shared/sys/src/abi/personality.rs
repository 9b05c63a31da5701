//! Dummy unwinding symbols for a library that uses `alloc` but never unwinds.
//!
//! The standard `alloc` comes compiled with unwinding, so its tables refer to a personality routine, which is never
//! called here.

/// Defines `rust_eh_personality` and `_Unwind_Resume` as traps. They have hidden visibility, so they interpose nothing.
#[macro_export]
macro_rules! never_unwinds {
    () => {
        ::core::arch::global_asm!(
            ".globl rust_eh_personality",
            ".hidden rust_eh_personality",
            ".type rust_eh_personality,@function",
            "rust_eh_personality:",
            "ud2",
            ".size rust_eh_personality, . - rust_eh_personality",
            ".globl _Unwind_Resume",
            ".hidden _Unwind_Resume",
            ".type _Unwind_Resume,@function",
            "_Unwind_Resume:",
            "ud2",
            ".size _Unwind_Resume, . - _Unwind_Resume",
        );
    };
}
