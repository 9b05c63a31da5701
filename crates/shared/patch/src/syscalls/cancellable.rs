//! Deferred cancellation of system calls on glibc 2.41 and later.
//!
//! These versions make each cancellable system call in one stub, `__syscall_cancel_arch`, which tests the thread's
//! "cancelled" bit and then executes `syscall`. Their SIGCANCEL handler cancels the thread only if the PC lies between
//! those two instructions, so a call that has taken effect is never cancelled. The runtime executes the `syscall`
//! elsewhere, and so needs the same pair itself: [`call`] tests the bit and makes the call, and [`repeat_test`] moves a
//! PC between the two back to the test. A call that the kernel would restart has its PC on the `syscall`; any other
//! returns `EINTR`.

use core::arch::global_asm;
use core::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use relive_sys::abi::tls;
use relive_sys::image::real_symbol::{glibc_minor, next_symbol};
use relive_sys::linux::constants::errno;
use relive_sys::linux::signal::Context;

/// The signal that `pthread_cancel` sends.
pub const SIGCANCEL: usize = 32;
const EINTR: isize = errno::EINTR as isize;
/// The first minor version of glibc with the stub.
const STUB_SINCE: u32 = 41;

/// The "cancelled" bit, read from the stub's code; 0 until the stub is patched.
static MASK: AtomicU8 = AtomicU8::new(0);
/// Offset of the word with that bit, `cancelhandling`, from the thread pointer.
static WORD_OFFSET: AtomicUsize = AtomicUsize::new(0);
static TEST_CANCEL: AtomicUsize = AtomicUsize::new(0);
/// Null, or the function given to [`select_calls_with`].
static SELECTOR: AtomicUsize = AtomicUsize::new(0);

global_asm!(
    ".globl relive_cancellable_call",
    ".hidden relive_cancellable_call",
    ".type relive_cancellable_call,@function",
    "relive_cancellable_call:",
    ".cfi_startproc",
    // The test must be repeatable from any point up to the `syscall`, so its operands live in callee-saved registers.
    "push rbx",
    ".cfi_def_cfa_offset 16",
    ".cfi_offset rbx, -16",
    "mov rbx, rdx",
    "mov rax, rdi",
    "mov r11, rsi",
    "mov rdi, [r11]",
    "mov rsi, [r11 + 8]",
    "mov rdx, [r11 + 16]",
    "mov r10, [r11 + 24]",
    "mov r8, [r11 + 32]",
    "mov r9, [r11 + 40]",
    ".globl relive_cancellable_test",
    ".hidden relive_cancellable_test",
    "relive_cancellable_test:",
    "mov cl, byte ptr [rip + {mask}]",
    "test byte ptr [rbx], cl",
    "jnz 2f",
    ".globl relive_cancellable_syscall",
    ".hidden relive_cancellable_syscall",
    "relive_cancellable_syscall:",
    "syscall",
    "jmp 3f",
    "2:",
    "mov rax, -{eintr}",
    "3:",
    "pop rbx",
    ".cfi_def_cfa_offset 8",
    "ret",
    ".cfi_endproc",
    ".size relive_cancellable_call, . - relive_cancellable_call",
    mask = sym MASK,
    eintr = const EINTR,
);

unsafe extern "C" {
    fn relive_cancellable_call(number: usize, arguments: *const [usize; 6], word: usize) -> isize;
    static relive_cancellable_test: [u8; 0];
    static relive_cancellable_syscall: [u8; 0];
}

/// The mask that the stub tests, if the `syscall` at offset `at` of `code` is the stub's.
pub(super) fn stub_mask(code: &[u8], at: usize) -> Option<u8> {
    /// `mov r9, [rsp + 16]; mov [rsp + 8], r11`
    const LAST_MOVES: [u8; 10] = [0x4C, 0x8B, 0x4C, 0x24, 0x10, 0x4C, 0x89, 0x5C, 0x24, 0x08];
    const STUB_BYTES_MAX: usize = 64;
    let before = code[at.saturating_sub(STUB_BYTES_MAX)..at].strip_suffix(&LAST_MOVES)?;
    // `test byte ptr [rdi], mask`
    before.windows(3).rev().find(|bytes| bytes[..2] == [0xF6, 0x07]).map(|bytes| bytes[2])
}

/// Notes that the stub whose `syscall` is at offset `at` of `code` is being patched.
pub(super) fn stub_found(code: &[u8], at: usize) {
    MASK.store(stub_mask(code, at).unwrap_or(0), Ordering::Relaxed);
}

/// Looks up what [`call`] needs from a glibc that has the stub, and what [`is_asynchronous`] needs from the others. Call it at
/// start-up, before sites are patched.
pub fn look_up() {
    // glibc describes the member for debuggers: size in bits, number of elements, offset.
    let descriptor = next_symbol(c"_thread_db_pthread_cancelhandling", None) as *const [u32; 3];
    // SAFETY: null or that constant of libc.
    if let Some(&[_, _, offset]) = unsafe { descriptor.as_ref() } {
        WORD_OFFSET.store(offset as usize, Ordering::Relaxed);
        TEST_CANCEL.store(next_symbol(c"pthread_testcancel", None), Ordering::Relaxed);
    }
}

/// Whether a glibc without the stub would cancel the calling thread at any instruction, as it does around the system call of a
/// cancellation point.
pub fn is_asynchronous() -> bool {
    const CANCELTYPE_BITMASK: u8 = 2;
    let offset = WORD_OFFSET.load(Ordering::Relaxed);
    // SAFETY: the word lies in the calling thread's `struct pthread`.
    let flags = || unsafe { ((tls::thread_pointer() + offset) as *const u8).read_volatile() };
    offset != 0 && !is_active() && flags() & CANCELTYPE_BITMASK != 0
}

/// Whether the stub was patched and [`call`] can replace it.
pub fn is_active() -> bool {
    MASK.load(Ordering::Relaxed) != 0 && TEST_CANCEL.load(Ordering::Relaxed) != 0
}

/// Whether a thread that is blocked in a system call of the runtime can be cancelled on this glibc.
pub fn is_supported() -> bool {
    glibc_minor() < STUB_SINCE || is_active()
}

/// Makes [`super::program_call::program_syscall`] use [`call`] when `selector` accepts the call's
/// number.
pub fn select_calls_with(selector: fn(number: usize) -> bool) {
    SELECTOR.store(selector as usize, Ordering::Relaxed);
}

/// Whether the system call that the calling thread is about to make is a cancellation point.
#[inline]
pub(crate) fn is_selected(number: usize) -> bool {
    // SAFETY: null, or a function of this type from `select_calls_with`.
    let selector =
        unsafe { core::mem::transmute::<usize, Option<fn(usize) -> bool>>(SELECTOR.load(Ordering::Relaxed)) };
    selector.is_some_and(|selector| selector(number))
}

/// Makes a system call as a cancellation point. A cancelled thread unwinds from here, and the call has had no effect.
///
/// # Safety
/// As for the system call. [`is_active`] must hold, and the caller must act for the stub, which libc enters only while
/// cancellation is enabled.
pub unsafe fn call(number: usize, arguments: &[usize; 6]) -> isize {
    let word = tls::thread_pointer() + WORD_OFFSET.load(Ordering::Relaxed);
    // SAFETY: the caller's promise. The word lies in the calling thread's `struct pthread`, and `look_up` found the
    // function.
    unsafe {
        let result = relive_cancellable_call(number, arguments, word);
        if result == -EINTR {
            core::mem::transmute::<usize, extern "C" fn()>(TEST_CANCEL.load(Ordering::Relaxed))();
        }
        result
    }
}

/// Whether a thread at `pc` is in, or just after, the system call of [`call`].
pub(super) fn is_syscall(pc: usize) -> bool {
    let syscall = (&raw const relive_cancellable_syscall).addr();
    pc == syscall || pc == syscall + super::CALL.len()
}

/// Makes a thread that `SIGCANCEL` has interrupted between the test and the `syscall` of [`call`] repeat the test.
pub fn repeat_test(context: &mut Context) {
    let test = (&raw const relive_cancellable_test).addr();
    if (test..=(&raw const relive_cancellable_syscall).addr()).contains(&context.pc()) {
        context.set_pc(test);
    }
}
