//! Assembly stubs between translated code and the kernel: system calls, signal entry, `clone` and thread exit. They are
//! used only when a whole process is translated.
//!
//! If a signal interrupts one of these stubs, the interrupted address determines where the program's state is (see
//! [`locate`]). From the moment the program's stack pointer is restored until the cache is reached, the state is in the
//! spill area's context. Around a system call, it is in the registers.

use crate::process::native_threads;
use crate::spill_area::{
    AFTER, ARRIVED, Area, CONTEXT, DIE, ENDING, EXIT, RESUME, STACK, START_THREAD, TAKE_SIGNAL, TARGET, TID,
    VECTOR_MASK, VECTORS,
};
use core::arch::global_asm;
use relive_sys::linux::signal::is_own_code;

/// The exit number of a system call that has returned, and whose end the scheduler waits for.
pub(crate) const SYSCALL_RETURNED: u32 = u32::MAX - 3;

global_asm!(
    ".pushsection .text.relive_dbi,\"ax\",@progbits",
    // Returns to the caller under translation. rdi: a function that looks up the return address in the cache.
    ".balign 16",
    ".globl relive_dbi_begin",
    ".hidden relive_dbi_begin",
    "relive_dbi_begin:",
    "mov gs:[{context} + 24], rbx",
    "mov gs:[{context} + 40], rbp",
    "mov gs:[{context} + 96], r12",
    "mov gs:[{context} + 104], r13",
    "mov gs:[{context} + 112], r14",
    "mov gs:[{context} + 120], r15",
    "lea rax, [rsp + 8]",
    "mov gs:[{context} + 32], rax",
    "mov rax, [rsp]",
    "mov gs:[{context} + 136], rax",
    "mov qword ptr gs:[{context} + 128], 0x202",
    "mov rax, rdi",
    "mov rsp, gs:[{stack}]",
    "mov rdi, gs:[0]",
    "call rax",
    "jmp relive_dbi_load",
    // A system call with a number that the kernel does not know. The translator treats it as a native call of the
    // function in rdi with the argument in rsi. As after any function call, the vector registers are dead afterwards.
    ".balign 16",
    ".globl relive_dbi_native",
    ".hidden relive_dbi_native",
    "relive_dbi_native:",
    // The race detector unwinds the stack from here.
    ".cfi_startproc",
    "mov eax, 0x72656C76",
    ".globl relive_dbi_native_call",
    ".hidden relive_dbi_native_call",
    "relive_dbi_native_call:",
    "syscall",
    "test eax, eax",
    "jnz 5f",
    "ret",
    ".cfi_endproc",
    // The call reached the kernel, so the thread left the cache earlier for untranslatable code. Its spill area is
    // still set up: make the call, and continue under translation.
    "5:",
    "lea rax, [rip + 6f]",
    "mov gs:[{target}], rax",
    "jmp relive_dbi_leave_plainly",
    "6:",
    "jmp qword ptr gs:[{resume}]",
    // The cache exit for that system call; the area's target is the instruction after it. Like `relive_dbi_leave`, but
    // it saves no vector registers and bypasses the engine, whose lock would be contended.
    ".balign 16",
    ".globl relive_dbi_leave_plainly",
    ".hidden relive_dbi_leave_plainly",
    "relive_dbi_leave_plainly:",
    "mov gs:[{context} + 32], rsp",
    "mov rsp, gs:[{stack}]",
    "mov qword ptr gs:[{context} + 128], 0x202",
    "mov gs:[{context} + 24], rbx",
    "mov gs:[{context} + 40], rbp",
    "mov gs:[{context} + 48], rsi",
    "mov gs:[{context} + 56], rdi",
    "mov gs:[{context} + 96], r12",
    "mov gs:[{context} + 104], r13",
    "mov gs:[{context} + 112], r14",
    "mov gs:[{context} + 120], r15",
    "lea rax, [rip + relive_dbi_native_call]",
    "mov gs:[{context} + 136], rax",
    "mov rax, rdi",
    "mov rdi, rsi",
    "call rax",
    "mov qword ptr gs:[{context}], 0",
    "lea rax, [rip + relive_dbi_native_call + 2]",
    "mov gs:[{context} + 136], rax",
    "jmp relive_dbi_load_unflagged",
    // Makes a system call with the program's registers.
    ".balign 16",
    ".globl relive_dbi_kernel",
    ".hidden relive_dbi_kernel",
    "relive_dbi_kernel:",
    "syscall",
    ".globl relive_dbi_called",
    ".hidden relive_dbi_called",
    "relive_dbi_called:",
    "jmp qword ptr gs:[{after}]",
    // The area's `after` for a call whose end the scheduler waits for.
    ".globl relive_dbi_report",
    ".hidden relive_dbi_report",
    "relive_dbi_report:",
    "mov dword ptr gs:[{exit}], {returned}",
    "jmp relive_dbi_leave",
    // The handler that is installed for every signal that the program handles. Arguments: number, `siginfo_t`,
    // `ucontext_t`.
    ".balign 16",
    ".globl relive_dbi_signal",
    ".hidden relive_dbi_signal",
    "relive_dbi_signal:",
    // The kernel does not clear the program's AC (alignment check) flag.
    "push 0x202",
    "popfq",
    "push rdi",
    "push rsi",
    "push rdx",
    "cmp byte ptr [rip + {native_threads}], 0",
    "je 21f",
    "call {is_native}",
    "mov rdx, [rsp]",
    "mov rsi, [rsp + 8]",
    "mov rdi, [rsp + 16]",
    "test al, al",
    "jz 21f",
    "add rsp, 24",
    "mov edi, edi",
    "mov rax, [rip + {handlers}]",
    "jmp qword ptr [rax + rdi * 8]",
    "21:",
    "mov rcx, gs:[0]",
    "call qword ptr gs:[{arrived}]",
    "pop rdx",
    "pop rsi",
    "pop rdi",
    "test al, al",
    "jz 2f",
    "mov rcx, rsp",
    "mov rsp, gs:[{stack}]",
    "mov r8, gs:[0]",
    "call qword ptr gs:[{take_signal}]",
    "jmp relive_dbi_load",
    "2:",
    "lea rdi, [rsp + 8]",
    // `rt_sigreturn` with the `ucontext_t` at rdi.
    ".globl relive_dbi_return_from_signal",
    ".hidden relive_dbi_return_from_signal",
    "relive_dbi_return_from_signal:",
    "mov rsp, rdi",
    "mov eax, 15",
    "syscall",
    "ud2",
    // The handler for signals that the program leaves at their default action, if that action terminates the process.
    ".balign 16",
    ".globl relive_dbi_fatal",
    ".hidden relive_dbi_fatal",
    "relive_dbi_fatal:",
    "push 0x202",
    "popfq",
    "push rdi",
    "push rsi",
    "push rdx",
    "cmp byte ptr [rip + {native_threads}], 0",
    "je 21f",
    "call {is_native}",
    "mov rdx, [rsp]",
    "mov rsi, [rsp + 8]",
    "mov rdi, [rsp + 16]",
    "test al, al",
    "jz 21f",
    "call {die_natively}",
    "21:",
    "mov rcx, gs:[0]",
    "call qword ptr gs:[{arrived}]",
    "pop rdx",
    "pop rsi",
    "pop rdi",
    "test al, al",
    "jz 4f",
    "mov rsp, gs:[{stack}]",
    "mov rcx, gs:[0]",
    "call qword ptr gs:[{die}]",
    "ud2",
    "4:",
    "lea rdi, [rsp + 8]",
    "jmp relive_dbi_return_from_signal",
    // rdi: system call number. rsi: pointer to five arguments. rdx: the child's spill area.
    ".balign 16",
    ".globl relive_dbi_clone",
    ".hidden relive_dbi_clone",
    "relive_dbi_clone:",
    "push r12",
    "mov r12, rdx",
    "mov rax, rdi",
    "mov r11, rsi",
    "mov rdi, [r11]",
    "mov rsi, [r11 + 8]",
    "mov rdx, [r11 + 16]",
    "mov r10, [r11 + 24]",
    "mov r8, [r11 + 32]",
    "syscall",
    "test rax, rax",
    "jz 3f",
    "pop r12",
    "ret",
    // The child has no translator stack yet, and still has its parent's gs base.
    "3:",
    "mov edi, 0x1001",
    "mov rsi, r12",
    "mov eax, 158",
    "syscall",
    "mov eax, 186",
    "syscall",
    "mov gs:[{tid}], eax",
    ".globl relive_dbi_start_thread",
    ".hidden relive_dbi_start_thread",
    "relive_dbi_start_thread:",
    "mov rsp, gs:[{stack}]",
    "mov rdi, gs:[0]",
    "call qword ptr gs:[{start_thread}]",
    "mov eax, gs:[{mask}]",
    "xor edx, edx",
    "xrstor64 gs:[{vectors}]",
    "jmp relive_dbi_load",
    // rdi: exit status. Another thread may reuse the area as soon as the kernel no longer knows this thread.
    ".balign 16",
    ".globl relive_dbi_exit",
    ".hidden relive_dbi_exit",
    "relive_dbi_exit:",
    "mov dword ptr gs:[{ending}], 1",
    "mov eax, 60",
    "syscall",
    "ud2",
    ".popsection",
    context = const CONTEXT,
    stack = const STACK,
    after = const AFTER,
    target = const TARGET,
    resume = const RESUME,
    arrived = const ARRIVED,
    take_signal = const TAKE_SIGNAL,
    die = const DIE,
    native_threads = sym native_threads::MAY_EXIST,
    handlers = sym native_threads::HANDLERS,
    is_native = sym native_threads::is_native,
    die_natively = sym native_threads::die,
    tid = const TID,
    mask = const VECTOR_MASK,
    vectors = const VECTORS,
    ending = const ENDING,
    exit = const EXIT,
    returned = const SYSCALL_RETURNED as i32,
    start_thread = const START_THREAD,
);

unsafe extern "C" {
    fn relive_dbi_begin(found: unsafe extern "C" fn(*mut Area));
    fn relive_dbi_native(function: extern "C" fn(usize), data: usize) -> isize;
    fn relive_dbi_native_call();
    fn relive_dbi_leave_plainly();
    fn relive_dbi_kernel();
    fn relive_dbi_called();
    fn relive_dbi_report();
    fn relive_dbi_signal();
    fn relive_dbi_fatal();
    fn relive_dbi_return_from_signal(context: u64) -> !;
    #[expect(improper_ctypes, reason = "the assembly reads no field that has a function of Rust")]
    fn relive_dbi_clone(number: usize, arguments: *const usize, child: *mut Area) -> isize;
    fn relive_dbi_exit(status: usize) -> !;
    fn relive_dbi_start_thread() -> !;
    fn relive_dbi_go() -> !;
    fn relive_dbi_open();
    fn relive_dbi_open_end();
}

/// What a thread was doing when a signal interrupted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// Entering the cache. The program's state is in the spill area's context.
    EnteringCache,
    /// About to make a system call for the program, or to restart one.
    BeforeSyscall,
    /// Just after that system call. Its result is in the registers.
    AfterSyscall,
    /// Running the translator's own code.
    Translator,
    /// Running in the cache, or running the program's code natively.
    Program,
}

/// Classifies the address `ip` at which a signal interrupted a thread.
pub(crate) fn locate(ip: u64) -> Location {
    let [open, end] = [relive_dbi_open, relive_dbi_open_end].map(address);
    if ip == go() as u64 || (open..end).contains(&ip) {
        Location::EnteringCache
    } else if ip == kernel() {
        Location::BeforeSyscall
    } else if ip == address(relive_dbi_called) {
        Location::AfterSyscall
    } else if is_own_code(ip as usize) {
        Location::Translator
    } else {
        Location::Program
    }
}

fn address(label: unsafe extern "C" fn()) -> u64 {
    label as *const () as u64
}

/// Asks the translator to call `function` natively. Returns 0 once it has done so.
///
/// # Safety
/// It must be sound to call `function` with `data`.
#[inline(always)]
pub(crate) unsafe fn native(function: extern "C" fn(usize), data: usize) -> isize {
    let result;
    // SAFETY: guaranteed by the caller. The kernel has no such system call, and the stub preserves the same registers
    // as a C function.
    unsafe {
        // The compiler would call through a pointer, which costs an indirect branch lookup in translated code.
        core::arch::asm!("call {}", sym relive_dbi_native, in("rdi") function, in("rsi") data, lateout("rax") result, clobber_abi("C"));
    }
    result
}

/// The address of the `syscall` instruction that [`native`] executes.
pub(crate) fn native_call() -> u64 {
    address(relive_dbi_native_call)
}

/// The address of the stub through which that instruction leaves the cache.
pub(crate) fn leave_light() -> usize {
    address(relive_dbi_leave_plainly) as usize
}

/// The address of the stub that makes a system call with the program's registers, then jumps to the spill area's
/// `after`.
pub(crate) fn kernel() -> u64 {
    address(relive_dbi_kernel)
}

/// The address of the stub that enters the dispatcher with the exit number [`SYSCALL_RETURNED`].
pub(crate) fn report() -> u64 {
    address(relive_dbi_report)
}

/// The address of the handler that is installed in place of the program's signal handlers.
pub(crate) fn signal() -> usize {
    address(relive_dbi_signal) as usize
}

/// The address of the handler for signals whose default action terminates the process.
pub(crate) fn fatal() -> usize {
    address(relive_dbi_fatal) as usize
}

/// The address of the stub that loads the spill area's context and jumps to its target. The rest of the thread's state
/// must already be the program's.
pub(crate) fn go() -> usize {
    relive_dbi_go as *const () as usize
}

/// Calls `found` to look up the return address in the cache, then returns to the caller under translation.
///
/// # Safety
/// The thread's spill area is attached and fully initialised.
pub(crate) unsafe fn begin(found: unsafe extern "C" fn(*mut Area)) {
    // SAFETY: guaranteed by the caller.
    unsafe { relive_dbi_begin(found) }
}

/// Executes `rt_sigreturn` on the `ucontext_t` at `context`.
///
/// # Safety
/// `context` points to the `ucontext_t` of a signal frame.
pub(crate) unsafe fn return_from_signal(context: u64) -> ! {
    // SAFETY: guaranteed by the caller.
    unsafe { relive_dbi_return_from_signal(context) }
}

/// Makes a `clone` or `clone3` call whose child starts from the spill area `child`. Returns only in the parent.
///
/// # Safety
/// The requirements of the system call with `CLONE_VM` apply. `child` is fully initialised and used by no other thread.
pub(crate) unsafe fn clone(number: usize, arguments: &[usize; 5], child: *mut Area) -> isize {
    // SAFETY: guaranteed by the caller.
    unsafe { relive_dbi_clone(number, arguments.as_ptr(), child) }
}

/// Marks the spill area as reusable and exits the thread.
///
/// # Safety
/// None of the thread's state is needed any more.
pub(crate) unsafe fn exit(status: usize) -> ! {
    // SAFETY: guaranteed by the caller.
    unsafe { relive_dbi_exit(status) }
}

/// Continues as the child of [`clone`] does.
///
/// # Safety
/// The thread's spill area is attached and fully initialised.
pub(crate) unsafe fn start_thread() -> ! {
    // SAFETY: guaranteed by the caller.
    unsafe { relive_dbi_start_thread() }
}
