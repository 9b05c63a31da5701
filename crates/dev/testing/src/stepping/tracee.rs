//! Single-steps one thread with `ptrace`, without changing what it does.
//!
//! - The kernel resets the action of `SIGTRAP` if a step ends while that signal is blocked. So the thread then runs to
//!   its next system call, and runs each system call with `PTRACE_SYSCALL`. No signal could arrive in between.
//!   A hardware breakpoint is off meanwhile, for the same reason.
//! - `pushf` would save the trap flag, so the tracer clears it there. After a step over `popf` the kernel would take
//!   that flag for the program's, so the tracer emulates the instruction.
//! - Stepping is so slow that relive's deferral timer would expire at random. The tracer discards its signals.
#![allow(unsafe_code)]

use libc::{c_int, c_long, c_uint, pid_t};
use std::io::Error;
use std::mem::{offset_of, zeroed};

const SYSCALL: u64 = 0x050F;
const PUSHF: u64 = 0x9C;
const POPF: u64 = 0x9D;
const INT3: u64 = 0xCC;
const TRAP_FLAG: u64 = 0x100;
/// DR0, and DR7, whose lowest bit makes DR0 a breakpoint on an instruction.
const ADDRESS_REGISTER: usize = 0;
const CONTROL_REGISTER: usize = 7;
/// The kernel's results of a call that it restarts unless a handler runs.
const RESTARTS: std::ops::RangeInclusive<i64> = -516..=-512;

/// Why the thread has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// After an instruction, or at the breakpoint.
    Step,
    /// At the start of a signal handler.
    Handler,
    Entry(Call),
    Exit,
}

/// A system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) number: c_long,
    pub(super) arguments: [u64; 3],
}

/// The thread has ended.
#[derive(Debug)]
pub struct Ended;

pub(super) struct Tracee {
    tid: pid_t,
    is_in_call: bool,
    may_restart: bool,
    is_trap_blocked: bool,
    breakpoint: Option<u64>,
}

impl Tracee {
    /// Stops the main thread of a descendant, and moves it to the caller's processor, where steps are fastest.
    pub(super) fn attach(tid: pid_t) -> Self {
        let tracee = Self { tid, is_in_call: false, may_restart: true, is_trap_blocked: false, breakpoint: None };
        tracee.request(libc::PTRACE_SEIZE, 0, (libc::PTRACE_O_TRACESYSGOOD | libc::PTRACE_O_EXITKILL) as usize);
        tracee.request(libc::PTRACE_INTERRUPT, 0, 0);
        tracee.wait().expect("the thread stops");
        // SAFETY: an empty set is all zeros, and the calls read only the set.
        unsafe {
            let mut processors: libc::cpu_set_t = zeroed();
            libc::CPU_SET(libc::sched_getcpu() as usize, &mut processors);
            for thread in [0, tid] {
                libc::sched_setaffinity(thread, size_of_val(&processors), &raw const processors);
            }
        }
        tracee
    }

    pub(super) fn detach(self) {
        self.request(libc::PTRACE_DETACH, 0, 0);
    }

    /// Makes a signal pending, as `pthread_sigqueue` does.
    pub(super) fn send(&self, number: c_int, value: c_int) {
        #[repr(C)]
        struct Queued {
            number: c_int,
            error: c_int,
            code: c_int,
            padding: c_int,
            pid: pid_t,
            uid: c_int,
            value: c_int,
            rest: [c_int; 25],
        }
        let info =
            Queued { number, error: 0, code: libc::SI_QUEUE, padding: 0, pid: self.tid, uid: 0, value, rest: [0; 25] };
        // SAFETY: the kernel reads the 128 bytes of `info`.
        let result = unsafe { libc::syscall(libc::SYS_rt_tgsigqueueinfo, self.tid, self.tid, number, &raw const info) };
        assert_eq!(result, 0, "rt_tgsigqueueinfo: {}", Error::last_os_error());
    }

    pub(super) fn word(&self, address: u64) -> u64 {
        self.request(libc::PTRACE_PEEKDATA, address as usize, 0) as u64
    }

    pub(super) fn is_trap_blocked(&self) -> bool {
        self.is_trap_blocked
    }

    pub(super) fn pc(&self) -> u64 {
        self.request(libc::PTRACE_PEEKUSER, offset_of!(libc::user_regs_struct, rip), 0) as u64
    }

    /// Runs one instruction, or one half of a system call.
    pub(super) fn step(&mut self) -> Result<Stop, Ended> {
        let code = self.word(self.pc());
        if self.is_in_call || self.may_restart || self.is_trap_blocked || code & 0xFFFF == SYSCALL {
            return self.resume(libc::PTRACE_SYSCALL);
        }
        if code & 0xFF == POPF {
            let mut registers = self.registers();
            registers.eflags = self.word(registers.rsp);
            registers.rsp += 8;
            registers.rip += 1;
            self.request(libc::PTRACE_SETREGS, 0, (&raw const registers).addr());
            return Ok(Stop::Step);
        }
        assert_ne!(code & 0xFF, INT3, "a step cannot be told from this trap");
        let before = self.pc();
        let stop = self.resume(libc::PTRACE_SINGLESTEP)?;
        if code & 0xFF == PUSHF && self.pc() == before + 1 {
            let top = self.registers().rsp;
            self.request(libc::PTRACE_POKEDATA, top as usize, (self.word(top) & !TRAP_FLAG) as usize);
        }
        Ok(stop)
    }

    /// Sets or removes the hardware breakpoint.
    pub(super) fn break_at(&mut self, address: Option<u64>) {
        self.breakpoint = address;
        if let Some(address) = address {
            self.set_debug_register(ADDRESS_REGISTER, address);
        }
        self.enable_breakpoint();
    }

    fn enable_breakpoint(&self) {
        self.set_debug_register(CONTROL_REGISTER, u64::from(self.breakpoint.is_some() && !self.is_trap_blocked));
    }

    fn set_debug_register(&self, number: usize, value: u64) {
        let offset = offset_of!(libc::user, u_debugreg) + number * size_of::<u64>();
        self.request(libc::PTRACE_POKEUSER, offset, value as usize);
    }

    /// Runs until the breakpoint, the start of a handler, or a system call's entry or exit.
    pub(super) fn run(&mut self) -> Result<Stop, Ended> {
        self.resume(libc::PTRACE_SYSCALL)
    }

    /// Resumes the thread with the request `first`, and passes a signal on with a step, which ends at the start of the handler.
    fn resume(&mut self, first: c_uint) -> Result<Stop, Ended> {
        self.request(first, 0, 0);
        let mut has_signal = false;
        loop {
            match self.wait()? {
                libc::SIGTRAP => {
                    self.may_restart = false;
                    if !has_signal {
                        return Ok(Stop::Step);
                    }
                    self.note_mask();
                    return Ok(Stop::Handler);
                }
                number if number == libc::SIGTRAP | 0x80 => return Ok(self.at_system_call()),
                _ if self.is_from_timer() => _ = self.request(first, 0, 0),
                number => {
                    has_signal = true;
                    self.request(libc::PTRACE_SINGLESTEP, 0, number as usize);
                }
            }
        }
    }

    fn at_system_call(&mut self) -> Stop {
        let registers = self.registers();
        self.is_in_call = !self.is_in_call;
        if self.is_in_call {
            let arguments = [registers.rdi, registers.rsi, registers.rdx];
            return Stop::Entry(Call { number: registers.orig_rax as c_long, arguments });
        }
        self.may_restart = RESTARTS.contains(&(registers.rax as i64));
        self.note_mask();
        Stop::Exit
    }

    fn note_mask(&mut self) {
        let mut mask = 0u64;
        self.request(libc::PTRACE_GETSIGMASK, size_of_val(&mask), (&raw mut mask).addr());
        self.is_trap_blocked = mask & 1 << (libc::SIGTRAP - 1) != 0;
        if self.breakpoint.is_some() {
            self.enable_breakpoint();
        }
    }

    fn is_from_timer(&self) -> bool {
        // SAFETY: plain data, for which all zeros are valid.
        let mut info: libc::siginfo_t = unsafe { zeroed() };
        self.request(libc::PTRACE_GETSIGINFO, 0, (&raw mut info).addr());
        info.si_code == libc::SI_TIMER
    }

    fn registers(&self) -> libc::user_regs_struct {
        // SAFETY: plain data, for which all zeros are valid.
        let mut registers: libc::user_regs_struct = unsafe { zeroed() };
        self.request(libc::PTRACE_GETREGS, 0, (&raw mut registers).addr());
        registers
    }

    /// Returns the signal with which the thread has stopped.
    fn wait(&self) -> Result<c_int, Ended> {
        let mut status = 0;
        // SAFETY: the kernel writes the status.
        let found = unsafe { libc::waitpid(self.tid, &raw mut status, libc::__WALL) };
        assert_eq!(found, self.tid, "waitpid: {}", Error::last_os_error());
        if libc::WIFSTOPPED(status) { Ok(libc::WSTOPSIG(status)) } else { Err(Ended) }
    }

    fn request(&self, request: c_uint, address: usize, data: usize) -> c_long {
        // SAFETY: each caller passes the size and the place that its request takes.
        let result = unsafe {
            *libc::__errno_location() = 0;
            libc::ptrace(request, self.tid, address, data)
        };
        // A thread that has been killed is no longer stopped, which the next wait reports.
        let error = Error::last_os_error();
        assert!(matches!(error.raw_os_error(), Some(0 | libc::ESRCH)), "ptrace request {request}: {error}");
        result
    }
}
