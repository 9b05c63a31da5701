//! Deferred cancellation of system calls on glibc 2.41 and later.
//!
//! These versions make each cancellable system call in one stub, `__syscall_cancel_arch`, which tests the thread's
//! "cancelled" bit and then executes `syscall`. Their SIGCANCEL handler cancels the thread only if the PC lies between
//! those two instructions, so a call that has taken effect is never cancelled. The runtime executes the `syscall`
//! elsewhere, and so needs the same pair itself: [`call`] tests the bit and makes the call, and [`on_signal`] moves a
//! PC between the two back to the test. A call that the kernel would restart has its PC on the `syscall`; any other
//! returns `EINTR`.

use core::arch::global_asm;
use core::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use relive_sys::abi::tls;
use relive_sys::image::real_symbol::{glibc_minor, next_symbol};
use relive_sys::linux::constants::{SIG_IGN, errno};
use relive_sys::linux::signal::{Context, Info};
use relive_sys::linux::syscall::number::RT_SIGACTION;
use relive_sys::linux::syscall::syscall6;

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
static LIBC_HANDLER: AtomicUsize = AtomicUsize::new(0);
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

/// Looks up what [`call`] needs from a glibc that has the stub. Call it at start-up, before sites are patched.
pub fn look_up() {
    if glibc_minor() < STUB_SINCE {
        return;
    }
    // glibc describes the member for debuggers: size in bits, number of elements, offset.
    let descriptor = next_symbol(c"_thread_db_pthread_cancelhandling", None) as *const [u32; 3];
    // SAFETY: null or that constant of libc.
    if let Some(&[_, _, offset]) = unsafe { descriptor.as_ref() } {
        WORD_OFFSET.store(offset as usize, Ordering::Relaxed);
        TEST_CANCEL.store(next_symbol(c"pthread_testcancel", None), Ordering::Relaxed);
    }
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

/// Puts [`on_signal`] before libc's SIGCANCEL handler. Call it before each SIGCANCEL is sent: libc installs its handler
/// in `pthread_cancel`, and threads that race to do so may install it more than once.
pub fn wrap_handler() {
    const MASK_BYTES: usize = 8;
    let own = on_signal as *const () as usize;
    // The kernel's `struct sigaction` begins with the handler.
    let mut action = [0usize; 4];
    // SAFETY: the kernel writes and then reads one action; the new handler has the signature of the old one.
    unsafe {
        syscall6(RT_SIGACTION, SIGCANCEL, 0, action.as_mut_ptr() as usize, MASK_BYTES, 0, 0);
        if action[0] > SIG_IGN && action[0] != own {
            LIBC_HANDLER.store(core::mem::replace(&mut action[0], own), Ordering::Release);
            syscall6(RT_SIGACTION, SIGCANCEL, action.as_ptr() as usize, 0, MASK_BYTES, 0, 0);
        }
    }
}

/// The SIGCANCEL handler. libc's still runs, for threads with the asynchronous cancellation type.
unsafe extern "C" fn on_signal(number: i32, info: *mut Info, context: *mut Context) {
    let test = (&raw const relive_cancellable_test).addr();
    // SAFETY: the kernel's context, and the handler that `wrap_handler` replaced.
    unsafe {
        if (test..=(&raw const relive_cancellable_syscall).addr()).contains(&(*context).pc()) {
            (*context).set_pc(test);
        }
        let libc = core::mem::transmute::<usize, relive_sys::linux::syscall_dispatch::Handler>(
            LIBC_HANDLER.load(Ordering::Acquire),
        );
        libc(number, info, context);
    }
}
