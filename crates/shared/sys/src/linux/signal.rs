//! The x86-64 Linux layouts of `siginfo_t` and `ucontext_t`, and raw system calls for signals.
//!
//! The runtime uses them to inspect and change an interrupted thread, and to re-send a signal so that its handler runs
//! as if the kernel had sent it.

mod frame;
pub mod inherited;

use crate::abi::caller_frame::CallerRegisters;
use crate::linux::constants::{PAGE, SIG_BLOCK, SIG_UNBLOCK, SIGPIPE, SIGXFSZ, neg_errno};
use crate::linux::syscall::number::{
    RT_SIGACTION, RT_SIGPROCMASK, RT_SIGQUEUEINFO, RT_SIGTIMEDWAIT, RT_TGSIGQUEUEINFO, TIMER_CREATE, TIMER_DELETE,
    TIMER_SETTIME,
};
use crate::linux::syscall::{self, syscall6};
use core::ops::Range;

/// `siginfo_t`: 128 bytes.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Info {
    /// `si_signo`.
    pub number: i32,
    /// `si_errno`.
    pub error: i32,
    /// `si_code`.
    pub code: i32,
    gap: u32,
    /// Sender's process id, or a timer's id.
    pub pid: i32,
    /// Sender's user id.
    pub uid: u32,
    /// `si_value`, for [`SI_QUEUE`] and `SI_TIMER`.
    pub value: u64,
    rest: [u64; 12],
}

const _: () = assert!(size_of::<Info>() == 128);

impl Info {
    /// A `siginfo_t` with only `si_signo` and `si_code` set.
    pub fn new(number: i32, code: i32) -> Self {
        Self { number, error: 0, code, gap: 0, pid: 0, uid: 0, value: 0, rest: [0; 12] }
    }

    /// Whether the signal was certainly directed at process `pid` rather than at a thread: sent by `kill`, the kernel,
    /// a message queue, or another process's `sigqueue`.
    pub fn is_process_directed(&self, pid: u32) -> bool {
        self.code >= SI_USER || self.code == SI_MESGQ || self.code == SI_QUEUE && self.pid as u32 != pid
    }

    /// `si_addr`: the faulting address.
    pub fn address(&self) -> usize {
        self.pid as u32 as usize | (self.uid as usize) << 32
    }

    /// Sets `si_addr`.
    pub fn set_address(&mut self, address: usize) {
        (self.pid, self.uid) = (address as u32 as i32, (address >> 32) as u32);
    }

    /// Whether a dispatched system call was made with `int 0x80`.
    pub fn is_int80(&self) -> bool {
        /// `AUDIT_ARCH_I386` in `si_arch`, which follows the system call's number.
        const I386: u64 = 0x4000_0003;
        self.value >> 32 == I386
    }
}

/// `si_code` of `kill`.
pub const SI_USER: i32 = 0;
/// `si_code` of a message queue's notification.
pub const SI_MESGQ: i32 = -3;
/// `si_code` of `sigqueue`.
pub const SI_QUEUE: i32 = -1;
/// `si_code` of `tgkill`.
pub const SI_TKILL: i32 = -6;

impl Info {
    /// The `siginfo_t` of a signal that process `pid` sends with `tgkill`.
    pub const fn from_us(number: i32, pid: u32) -> Self {
        Self { number, error: 0, code: SI_TKILL, gap: 0, pid: pid as i32, uid: 0, value: 0, rest: [0; 12] }
    }
}

/// The start of `ucontext_t`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Context {
    flags: u64,
    link: u64,
    stack: [u64; 3],
    /// r8 to r15, rdi, rsi, rbp, rbx, rdx, rax, rcx, rsp, rip and more.
    registers: [u64; 23],
    floating_point: u64,
    reserved: [u64; 8],
    /// The signal mask with which the thread resumes.
    pub mask: u64,
}

const _: () = assert!(core::mem::offset_of!(Context, mask) == 296);

/// The offset of the stack pointer in a [`Context`].
pub const STACK_POINTER_OFFSET: usize = core::mem::offset_of!(Context, registers) + RSP * size_of::<u64>();

impl Context {
    /// This context as it would be just after the runtime returned to the program, whose stack the thread left at
    /// `left`. Only the callee-saved registers, rsp and rip are filled in.
    #[must_use]
    pub fn of_caller(&self, left: usize, words: &CallerRegisters) -> Self {
        let mut registers = [0; 23];
        let [r15, r14, r13, r12, rbx] = words.callee_saved;
        let stack = left + size_of_val(&words.frame_pointer) + size_of_val(&words.return_address);
        let known =
            [(R12, r12), (R13, r13), (R14, r14), (R15, r15), (RBX, rbx), (RBP, words.frame_pointer), (RSP, stack)];
        for (register, value) in known {
            registers[register] = value as u64;
        }
        registers[RIP] = words.return_address as u64;
        // Of the flags only IF is set; the segment registers are copied.
        (registers[RIP + 1], registers[RIP + 2]) = (0x202, self.registers[RIP + 2]);
        // The kernel does not initialise the reserved words.
        Self { registers, reserved: [0; 8], ..*self }
    }

    /// The registers that an unwinder needs: rip, rsp, rbp, rbx and r12 to r15.
    pub fn unwind_registers(&self) -> [u64; 8] {
        [RIP, RSP, RBP, RBX, R12, R13, R14, R15].map(|register| self.registers[register])
    }
}

const R8: usize = 0;
const R9: usize = 1;
const R10: usize = 2;
const R12: usize = 4;
const R13: usize = 5;
const R14: usize = 6;
const R15: usize = 7;
const RDI: usize = 8;
const RSI: usize = 9;
const RBP: usize = 10;
const RBX: usize = 11;
const RDX: usize = 12;
const RAX: usize = 13;
const RSP: usize = 15;
const RIP: usize = 16;
/// The registers that hold a system call's arguments.
const ARGUMENTS: [usize; 6] = [RDI, RSI, RDX, R10, R8, R9];
const SYSCALL: [u8; 2] = [0x0F, 0x05];
const EINTR: i64 = neg_errno::EINTR as i64;

/// A system call that a signal interrupted, as far as the registers show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interrupted {
    /// `true` if the call returned; `false` if it failed with `EINTR` or will be restarted.
    pub finished: bool,
    /// The result, if the call finished.
    pub result: i64,
    /// The first three arguments.
    pub arguments: [u64; 3],
    /// The call's number, if the thread is about to make or restart it.
    pub number: Option<u64>,
}

impl Context {
    /// The program counter.
    pub fn pc(&self) -> usize {
        self.registers[RIP] as usize
    }

    /// Sets the address at which the thread resumes.
    pub fn set_pc(&mut self, pc: usize) {
        self.registers[RIP] = pc as u64;
    }

    /// The address of the program counter in a context at `address`.
    pub const fn address_of_pc(address: usize) -> usize {
        address + core::mem::offset_of!(Self, registers) + RIP * size_of::<u64>()
    }

    /// A general-purpose register, by its number in instruction encodings.
    pub fn operand(&mut self, number: usize) -> &mut u64 {
        // rax, rcx, rdx, rbx, rsp, rbp, rsi, rdi, then r8 and on.
        const ORDER: [usize; 16] = [RAX, 14, RDX, 11, RSP, 10, RSI, RDI, R8, R9, R10, 3, 4, 5, 6, 7];
        &mut self.registers[ORDER[number & 15]]
    }

    /// The RFLAGS register.
    pub fn flags_register(&mut self) -> &mut u64 {
        &mut self.registers[RIP + 1]
    }

    /// The number of the trapped system call (rax).
    pub fn number(&self) -> usize {
        self.registers[RAX] as usize
    }

    /// Sets the result of the trapped system call.
    pub fn set_result(&mut self, result: isize) {
        self.registers[RAX] = result as u64;
    }

    /// An argument of the trapped system call.
    pub fn argument(&self, index: usize) -> u64 {
        self.registers[ARGUMENTS[index]]
    }

    /// Sets an argument of the trapped system call.
    pub fn set_argument(&mut self, index: usize, value: u64) {
        self.registers[ARGUMENTS[index]] = value;
    }

    /// All arguments of the trapped system call.
    pub fn arguments(&self) -> [usize; 6] {
        ARGUMENTS.map(|register| self.registers[register] as usize)
    }

    /// A general-purpose register, by its index in the kernel's context.
    pub fn register(&self, index: usize) -> u64 {
        self.registers[index]
    }

    /// Sets a general-purpose register, by its index in the kernel's context.
    pub fn set_register(&mut self, index: usize, value: u64) {
        self.registers[index] = value;
    }

    /// xmm0 to xmm15, two words each.
    ///
    /// # Safety
    /// The kernel must have made the context for a thread of this process.
    pub unsafe fn vectors(&self) -> [u64; 32] {
        const VECTORS: usize = 160;
        if self.floating_point == 0 {
            return [0; 32];
        }
        // SAFETY: the kernel's FPU state begins with the 512-byte `fxsave` area, which contains these 256 bytes.
        unsafe { ((self.floating_point as usize + VECTORS) as *const [u64; 32]).read_unaligned() }
    }

    /// The stack pointer.
    pub fn stack_pointer(&self) -> u64 {
        self.registers[RSP]
    }

    /// Sets the stack pointer with which the thread resumes.
    pub fn set_stack_pointer(&mut self, pointer: u64) {
        self.registers[RSP] = pointer;
    }

    /// The address of the `xsave` image in the signal frame.
    pub fn vectors_address(&self) -> u64 {
        self.floating_point
    }

    /// The thread's `sigaltstack`: base, flags and size.
    pub fn altstack(&self) -> [u64; 3] {
        self.stack
    }

    /// Sets the `sigaltstack` with which the thread resumes: base, flags and size.
    pub fn set_altstack(&mut self, stack: [u64; 3]) {
        self.stack = stack;
    }

    /// The system call that the thread was in, or has just left.
    ///
    /// # Safety
    /// The context must be one that the kernel made for a thread of this process.
    pub unsafe fn system_call(&self) -> Option<Interrupted> {
        let (pc, rax) = (self.registers[RIP] as *const [u8; 2], self.registers[RAX] as i64);
        let arguments = [self.registers[RDI], self.registers[RSI], self.registers[RDX]];
        // SAFETY: the thread was about to run the instruction at the PC. The preceding bytes belong to the same
        // function, except at the start of a page, where they are not read.
        unsafe {
            if pc.read_unaligned() == SYSCALL {
                // To restart a call, the kernel moves the PC back to the instruction.
                return Some(Interrupted { finished: false, result: 0, arguments, number: Some(rax as u64) });
            }
            if pc.addr().is_multiple_of(PAGE) || pc.cast::<u8>().sub(2).cast::<[u8; 2]>().read() != SYSCALL {
                return None;
            }
        }
        Some(Interrupted { finished: rax != EINTR, result: rax, arguments, number: None })
    }
}

/// Sends a signal with this `siginfo_t` to a thread of this process.
pub fn queue(pid: u32, tid: u32, info: &Info) -> isize {
    let (number, info) = (info.number as usize, core::ptr::from_ref(info).addr());
    // SAFETY: the kernel reads the 128 bytes of `info`.
    unsafe { syscall6(RT_TGSIGQUEUEINFO, pid as usize, tid as usize, number, info, 0, 0) }
}

/// Sends a signal with this `siginfo_t` to the calling process; any thread that does not block it may get it. `tid`
/// must be the calling thread, because the kernel accepts the `si_code` of `kill` or of the kernel only if the sender
/// names itself.
pub fn queue_to_process(tid: u32, info: &Info) -> isize {
    let (number, info) = (info.number as usize, core::ptr::from_ref(info).addr());
    // SAFETY: the kernel reads the 128 bytes of `info`.
    unsafe { syscall6(RT_SIGQUEUEINFO, tid as usize, number, info, 0, 0, 0) }
}

/// Dequeues the blocked signal `number` if it is pending for the calling thread or its process.
pub fn take_pending(number: u32) -> Option<Info> {
    let (mask, now, mut info) = (1u64 << (number - 1), [0u64; 2], Info::new(number as i32, 0));
    let (mask, now, out) = ((&raw const mask).addr(), (&raw const now).addr(), (&raw mut info).addr());
    // SAFETY: the kernel reads an 8-byte mask and a timeout, and writes the 128 bytes of `info`.
    let taken = unsafe { syscall6(RT_SIGTIMEDWAIT, mask, out, now, 8, 0, 0) };
    (taken == number as isize).then_some(info)
}

/// Whether a signal's handler lies in the code of the library that contains this function.
pub fn handler_is_own(number: u32) -> bool {
    let mut action = [0usize; 4];
    // SAFETY: without a new action, the kernel only writes the four words of the old one.
    unsafe { syscall6(RT_SIGACTION, number as usize, 0, (&raw mut action).addr(), 8, 0, 0) };
    is_own_code(action[0])
}

/// Like `write`, for the runtime's own output, but never raises `SIGPIPE` or `SIGXFSZ`. Returns the number of bytes or
/// a negative errno.
pub fn write_unsignalled(fd: u32, bytes: &[u8]) -> isize {
    const RAISED: u64 = 1 << (SIGPIPE - 1) | 1 << (SIGXFSZ - 1);
    let mut before = 0u64;
    let (raised, now) = (RAISED, [0u64; 2]);
    // SAFETY: all pointers are to locals: masks of the kernel's size, and a timeout.
    unsafe {
        syscall6(RT_SIGPROCMASK, SIG_BLOCK, (&raw const raised).addr(), (&raw mut before).addr(), 8, 0, 0);
        let written = syscall::write(fd, bytes);
        if matches!(written, syscall::EPIPE | syscall::EFBIG) {
            syscall6(RT_SIGTIMEDWAIT, (&raw const raised).addr(), 0, (&raw const now).addr(), 8, 0, 0);
        }
        syscall::set_signal_mask(before);
        written
    }
}

/// Blocks a signal in the calling thread. Inside a handler, that lasts until the handler returns.
pub fn block(number: u32) {
    let mask = 1u64 << (number - 1);
    // SAFETY: the kernel reads a mask of eight bytes.
    unsafe { syscall6(RT_SIGPROCMASK, SIG_BLOCK, (&raw const mask).addr(), 0, 8, 0, 0) };
}

/// Unblocks the signals in `mask` in the calling thread.
pub fn unblock(mask: u64) {
    // SAFETY: the kernel reads a mask of eight bytes.
    unsafe { syscall6(RT_SIGPROCMASK, SIG_UNBLOCK, (&raw const mask).addr(), 0, 8, 0, 0) };
}

/// The kernel's signal mask of the calling thread.
pub fn mask() -> u64 {
    let mut mask = 0u64;
    // SAFETY: without a new mask only the old one, eight bytes, is written.
    unsafe { syscall6(RT_SIGPROCMASK, 0, 0, (&raw mut mask).addr(), 8, 0, 0) };
    mask
}

/// Whether the calling thread blocks a signal.
pub fn is_blocked(number: u32) -> bool {
    mask() & bit(number) != 0
}

/// A signal's bit in a mask.
pub const fn bit(number: u32) -> u64 {
    1 << (number - 1)
}

/// The signals in a mask.
pub fn numbers(mask: u64) -> impl Iterator<Item = u32> {
    (1..=64).filter(move |&number| mask & bit(number) != 0)
}

/// A kernel timer that sends a signal to one thread.
#[derive(Clone, Copy, Debug)]
pub struct Timer(i32);

impl Timer {
    /// Creates a timer that sends signal `number` with `value` to thread `tid`; `None` if `timer_create` fails.
    pub fn new(tid: u32, number: u32, value: u64) -> Option<Self> {
        #[repr(C)]
        struct Event {
            value: u64,
            number: u32,
            notify: u32,
            tid: u32,
            rest: [u32; 11],
        }
        const MONOTONIC: usize = 1;
        const THREAD_ID: u32 = 4;
        let event = Event { value, number, notify: THREAD_ID, tid, rest: [0; 11] };
        let mut id = 0i32;
        let (event, out) = ((&raw const event).addr(), (&raw mut id).addr());
        // SAFETY: the kernel reads the event and writes the timer's number.
        let made = unsafe { syscall6(TIMER_CREATE, MONOTONIC, event, out, 0, 0, 0) };
        (made == 0).then_some(Self(id))
    }

    /// The timer that has sent the signal with this `info`.
    pub fn of(info: &Info) -> Self {
        Self(info.pid)
    }

    /// Arms the timer to expire once.
    pub fn set(self, milliseconds: u32) {
        let span = [0i64, 0, 0, i64::from(milliseconds) * 1_000_000];
        // SAFETY: the kernel reads an interval and a time, four words.
        unsafe { syscall6(TIMER_SETTIME, self.0 as usize, 0, (&raw const span).addr(), 0, 0, 0) };
    }

    /// Deletes the timer.
    pub fn delete(self) {
        // SAFETY: no pointers.
        unsafe { syscall6(TIMER_DELETE, self.0 as usize, 0, 0, 0, 0, 0) };
    }
}

core::arch::global_asm!(".hidden __ehdr_start", ".hidden etext");

/// Whether an address lies in the code of the library, or program, that contains this function.
pub fn is_own_code(address: usize) -> bool {
    own_code().contains(&address)
}

/// The code of the library, or program, that contains this function.
pub fn own_code() -> Range<usize> {
    let (start, end): (usize, usize);
    // SAFETY: two addresses that the linker defines in every image.
    unsafe {
        core::arch::asm!("lea {s}, [rip + __ehdr_start]", "lea {e}, [rip + etext]",
            s = out(reg) start, e = out(reg) end, options(nostack, nomem, preserves_flags));
    }
    start..end
}

/// Restores the default action of `signal`, so that it takes effect when the faulting instruction runs again.
pub fn restore_default_action(signal: u32) {
    use crate::linux::syscall::number::RT_SIGACTION;
    let default = [0usize; 4];
    // SAFETY: the kernel reads an action of four words.
    unsafe { crate::linux::syscall::syscall6(RT_SIGACTION, signal as usize, default.as_ptr().addr(), 0, 8, 0, 0) };
}

#[cfg(test)]
mod tests {
    use super::{Context, Info, Interrupted, RAX, RDI, RIP, SYSCALL, is_blocked, is_own_code, queue};
    use crate::linux::syscall;

    #[test]
    fn a_call_that_is_about_to_be_made_has_its_number() {
        // Aligned so that the PC is never at the start of a page, where the preceding bytes are not read.
        #[repr(align(8))]
        struct Code([u8; 5]);
        let Code(code) = &Code([0x90, 0x90, SYSCALL[0], SYSCALL[1], 0x90]);
        // SAFETY: the struct is plain data, for which all zeros are valid.
        let mut context: Context = unsafe { core::mem::zeroed() };
        let mut at = |pc: usize, rax: i64| {
            (context.registers[RIP], context.registers[RAX]) = ((code.as_ptr().addr() + pc) as u64, rax as u64);
            context.registers[RDI] = 7;
            // SAFETY: the bytes before and after the PC are readable.
            unsafe { context.system_call() }
        };
        let arguments = [7, 0, 0];
        assert_eq!(at(2, 15), Some(Interrupted { finished: false, result: 0, arguments, number: Some(15) }));
        assert_eq!(at(4, -4), Some(Interrupted { finished: false, result: -4, arguments, number: None }));
        assert_eq!(at(4, 15), Some(Interrupted { finished: true, result: 15, arguments, number: None }));
        assert_eq!(at(3, 15), None);
    }

    #[test]
    fn knows_its_own_code() {
        assert!(is_own_code(knows_its_own_code as *const () as usize));
        assert!(!is_own_code("heap".to_owned().as_ptr().addr()));
    }

    #[test]
    fn a_blocked_signal_can_be_queued() {
        const SIGURG: u32 = 23;
        let before = syscall::block_signals();
        assert!(is_blocked(SIGURG));
        assert_eq!(queue(syscall::getpid(), syscall::gettid(), &Info::from_us(SIGURG as i32, syscall::getpid())), 0);
        // SIGURG is ignored by default, so unblocking discards it.
        syscall::set_signal_mask(before);
        assert!(!is_blocked(SIGURG));
    }
}
