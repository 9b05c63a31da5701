//! Runs a program between two signals. The handler of the first puts the program's registers into the signal frame, and
//! that of the last puts the caller's back. So a program needs no prologue, and may end in any state.

use crate::process::INDEX;
use crate::program::Program;
use crate::sandbox::{Sandbox, WRITABLE, map};
use relive_dbi::Context;
use std::arch::asm;
use std::cell::Cell;

/// The flag that the processor sets when it reports a fault.
const RESUME_FLAG: u64 = 1 << 16;
/// The `xsave` components x87, SSE, AVX and AVX-512.
const VECTOR_STATE: u64 = 0xE7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signal {
    pub(crate) number: i32,
    pub(crate) code: i32,
    pub(crate) address: u64,
}

impl Signal {
    pub(crate) fn is_step(&self) -> bool {
        self.number == libc::SIGTRAP && self.code == libc::TRAP_TRACE
    }
}

/// The registers in a signal frame.
#[derive(Clone, Copy)]
pub(crate) struct Frame {
    pub(crate) context: Context,
    pub(crate) xmm: [u8; 256],
}

/// What runs in the signal handler. The thread continues with the context that a method returns.
pub(crate) trait Driver {
    fn start(&mut self, frame: &Frame) -> Context;

    /// Returning `None` ends the run.
    fn signal(&mut self, signal: Signal, frame: &Frame) -> Option<Context>;
}

/// What a run leaves behind.
pub(crate) struct Outcome {
    /// The contents of [`Sandbox::writable`].
    pub(crate) memory: [Vec<u8>; 4],
    /// An `xsave` image.
    pub(crate) vectors: Vec<u8>,
}

struct Run<'d> {
    driver: &'d mut dyn Driver,
    caller: Option<Context>,
}

thread_local! {
    static RUN: Cell<*mut ()> = const { Cell::new(std::ptr::null_mut()) };
}

extern "C" fn on_signal(number: i32, info: *mut libc::siginfo_t, frame: *mut libc::ucontext_t) {
    // SAFETY: the kernel has built the frame. `RUN` is null or belongs to this thread, which is in `run`.
    let (info, machine, run) = unsafe { (&*info, &mut (*frame).uc_mcontext, RUN.get().cast::<Run<'_>>().as_mut()) };
    let run = run.expect("a signal outside a run");
    let registers = &mut machine.gregs;
    let context = Context {
        general: INDEX.map(|index| registers[index as usize] as u64),
        flags: registers[libc::REG_EFL as usize] as u64 & !RESUME_FLAG & !Context::TRAP_FLAG,
        ip: registers[libc::REG_RIP as usize] as u64,
    };
    // SAFETY: the frame has the vector registers, and each of these signals has an address.
    let (xmm, address) = unsafe { ((&raw const (*machine.fpregs)._xmm).cast::<[u8; 256]>().read(), info.si_addr()) };
    let frame = Frame { context, xmm };
    let next = if let Some(caller) = run.caller {
        run.driver.signal(Signal { number, code: info.si_code, address: address as u64 }, &frame).unwrap_or(caller)
    } else {
        // The caller continues after its `ud2`.
        run.caller = Some(Context { ip: context.ip + 2, ..context });
        run.driver.start(&frame)
    };
    for (index, value) in INDEX.into_iter().zip(next.general) {
        registers[index as usize] = value as i64;
    }
    registers[libc::REG_EFL as usize] = next.flags as i64;
    registers[libc::REG_RIP as usize] = next.ip as i64;
}

/// Prepares the calling thread for [`run`].
pub(crate) fn install() {
    const STACK_BYTES: usize = 1 << 20;
    let stack =
        libc::stack_t { ss_sp: map(0, STACK_BYTES, WRITABLE).as_ptr().cast(), ss_flags: 0, ss_size: STACK_BYTES };
    // SAFETY: the stack is never freed, and the handler has the signature that `SA_SIGINFO` requires.
    unsafe {
        assert_eq!(libc::sigaltstack(&raw const stack, std::ptr::null_mut()), 0);
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = on_signal as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        for number in [libc::SIGILL, libc::SIGTRAP, libc::SIGBUS, libc::SIGFPE, libc::SIGSEGV] {
            assert_eq!(libc::sigaction(number, &raw const action, std::ptr::null_mut()), 0);
        }
    }
}

#[repr(align(64))]
struct Image([u8; 4096]);

impl Image {
    /// The state with which a process starts.
    fn initial() -> Self {
        let mut image = Self([0; 4096]);
        image.0[0..2].copy_from_slice(&0x37Fu16.to_le_bytes());
        image.0[24..28].copy_from_slice(&0x1F80u32.to_le_bytes());
        image
    }

    /// Registers that are filled from `pattern`, with four values on the x87 stack.
    fn filled(pattern: &[u8]) -> Self {
        let mut image = Self::initial();
        image.0[2..5].copy_from_slice(&[0, 0x20, 0xF0]);
        image.0[32..416].copy_from_slice(&pattern[32..416]);
        image.0[576..].copy_from_slice(&pattern[576..]);
        // SAFETY: the translator needs `xsave` too.
        let enabled = unsafe { std::arch::x86_64::_xgetbv(0) };
        image.0[512..520].copy_from_slice(&(enabled & VECTOR_STATE).to_le_bytes());
        image
    }
}

/// Runs the program from its initial memory and vector registers, until the driver ends the run.
pub(crate) fn run(program: &Program<'_>, driver: &mut dyn Driver) -> Outcome {
    program.reset();
    let mut run = Run { driver, caller: None };
    let mut after = Image([0; 4096]);
    RUN.set((&raw mut run).cast());
    // SAFETY: the program writes only to the sandbox, and the handler restores the general registers and the flags.
    unsafe {
        asm!("xrstor64 [{before}]", "ud2", "xsave64 [{after}]", "xrstor64 [{initial}]",
            before = in(reg) &Image::filled(&program.pattern), after = in(reg) &raw mut after,
            initial = in(reg) &Image::initial(), in("rax") VECTOR_STATE, in("rdx") 0, clobber_abi("C"));
    }
    RUN.set(std::ptr::null_mut());
    // As in `Writer::erase_traces`.
    after.0[6..24].fill(0);
    after.0[512..520].fill(0);
    Outcome { memory: Sandbox::writable().map(|range| program.sandbox.read(&range)), vectors: after.0.to_vec() }
}
