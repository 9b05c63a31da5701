//! Sends signals between two given instructions of a call. The program is `guests/transparency/stepped.c`.
//!
//! The tracer single-steps a call once, to learn its steps. Stepping to each of them again would take time in the square
//! of their number, so it returns to a step with a hardware breakpoint.

mod tracee;

use libc::{c_int, c_long};
use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin};
pub use tracee::Ended;
use tracee::{Call, Stop, Tracee};

/// The values of the guest's `phase`.
const IDLE: u64 = 0;
const CALLING: u64 = 1;

/// The guest's reads of standard input differ in their sizes.
const KIND_BYTES: u64 = 1;
const BEGIN_BYTES: u64 = 2;
const END_BYTES: u64 = 3;
/// Later rounds of a loop are left out of a call's steps.
const VISITS_MAX: usize = 16;

/// A place between two instructions of a call.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    place: Place,
    /// How often the thread has been at that place since the call began, or since the last signal was sent.
    earlier_visits: usize,
    /// False if the call has returned, and the guest is in the operation by which the handlers must have run.
    pub is_in_call: bool,
}

impl Step {
    /// Whether the thread is at the entry of a system call.
    pub fn is_entry(self) -> bool {
        matches!(self.place, Place::Entry(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Place {
    Before(u64),
    /// In the kernel, at the entry of the system call with this number.
    Entry(c_long),
}

/// A signal that becomes pending at a step.
#[derive(Clone, Copy, Debug)]
pub struct Injection {
    /// The step.
    pub step: Step,
    /// The signal.
    pub signal: Signal,
}

/// The signals that the guest handles.
#[derive(Clone, Copy, Debug)]
pub enum Signal {
    /// `SIGUSR1`.
    First,
    /// `SIGUSR2`.
    Second,
    /// `SIGRTMIN`, whose instances must arrive in order. It restarts system calls.
    Queued,
}

impl Signal {
    fn number(self) -> c_int {
        match self {
            Self::First => libc::SIGUSR1,
            Self::Second => libc::SIGUSR2,
            Self::Queued => libc::SIGRTMIN(),
        }
    }
}

/// A running guest.
pub struct Stepper {
    tracee: Tracee,
    orders: ChildStdin,
    releases: File,
    phase_address: u64,
    /// The guest's first line of output.
    pub greeting: String,
    /// The kinds of call, by index.
    pub kinds: Vec<String>,
    /// The other thread has yet to give way.
    is_contended: bool,
    signals_sent: c_int,
}

impl Stepper {
    /// Attaches to the guest that `child` is or runs. The guest's argument is the FIFO `releases`.
    pub fn attach(child: &mut Child, releases: File) -> Self {
        let mut greeting = String::new();
        // The guest prints no more until its input ends, so the buffer takes nothing else.
        BufReader::new(child.stdout.as_mut().expect("a pipe")).read_line(&mut greeting).expect("a line");
        let words: Vec<&str> = greeting.split_whitespace().collect();
        let ["tracee", pid, phase_address, kinds @ ..] = &words[..] else { panic!("the guest said {greeting:?}") };
        Self {
            tracee: Tracee::attach(pid.parse().expect("a process")),
            orders: child.stdin.take().expect("a pipe"),
            releases,
            phase_address: phase_address.parse().expect("an address"),
            kinds: kinds.iter().map(|&kind| kind.to_owned()).collect(),
            greeting,
            is_contended: false,
            signals_sent: 0,
        }
    }

    /// Lets the guest finish.
    pub fn detach(self) {
        self.tracee.detach();
    }

    /// Makes the guest call one kind with these signals, and returns the steps that follow the last one. `None` if the
    /// call has taken another path, and missed a step.
    ///
    /// # Errors
    /// If the guest ends.
    pub fn steps(&mut self, kind: usize, injections: &[Injection]) -> Result<Option<Vec<Step>>, Ended> {
        let sent = self.begin(kind, injections)?;
        if sent < injections.len() {
            self.finish(sent)?;
            return Ok(None);
        }
        while injections.is_empty() && self.phase() != CALLING {
            self.tracee.step()?;
        }
        let steps = self.step_to_end()?;
        self.run_to_read(END_BYTES)?;
        self.finish(sent)?;
        Ok(Some(steps))
    }

    /// Makes the guest call one kind with these signals. Returns whether the call has reached each of their steps.
    ///
    /// # Errors
    /// If the guest ends.
    pub fn interrupt(&mut self, kind: usize, injections: &[Injection]) -> Result<bool, Ended> {
        let sent = self.begin(kind, injections)?;
        let is_complete = sent == injections.len();
        if is_complete {
            self.run_to_read(END_BYTES)?;
        }
        self.finish(sent)?;
        Ok(is_complete)
    }

    /// Begins a call, and runs until the last signal has been sent or the call is over. Returns how many were sent.
    fn begin(&mut self, kind: usize, injections: &[Injection]) -> Result<usize, Ended> {
        self.orders.write_all(&[kind as u8]).map_err(|_| Ended)?;
        self.run_to_read(BEGIN_BYTES)?;
        // Not earlier: while another thread can run, relive takes what a pipe holds with `preadv2`, and makes no `read`.
        self.orders.write_all(&[0; BEGIN_BYTES as usize]).map_err(|_| Ended)?;
        self.is_contended = self.kinds[kind].starts_with("contended");
        for (sent, injection) in injections.iter().enumerate() {
            let is_reached = self.run_to(injection.step)?;
            self.tracee.break_at(None);
            if !is_reached {
                return Ok(sent);
            }
            self.signals_sent += 1;
            self.tracee.send(injection.signal.number(), self.signals_sent);
        }
        Ok(injections.len())
    }

    /// Lets the guest check that it has handled `sent` signals.
    fn finish(&mut self, sent: usize) -> Result<(), Ended> {
        self.orders.write_all(&[sent as u8, 0, 0]).map_err(|_| Ended)?;
        self.run_to_read(KIND_BYTES)
    }

    fn place(&self, stop: Stop) -> Option<Place> {
        match stop {
            Stop::Entry(call) => Some(Place::Entry(call.number)),
            _ if self.tracee.is_trap_blocked() => None,
            Stop::Step | Stop::Handler | Stop::Exit => Some(Place::Before(self.tracee.pc())),
        }
    }

    fn step_to_end(&mut self) -> Result<Vec<Step>, Ended> {
        let mut steps = Vec::new();
        let mut visits: HashMap<Place, usize> = HashMap::new();
        let mut previous = None;
        loop {
            let stop = self.tracee.step()?;
            self.release_if_waiting(stop)?;
            let phase = self.phase();
            if phase == IDLE {
                return Ok(steps);
            }
            // A breakpoint does not stop between two iterations of a string instruction.
            let Some(place) = self.place(stop).filter(|&place| Some(place) != previous) else { continue };
            previous = Some(place);
            let count = visits.entry(place).or_default();
            if *count < VISITS_MAX {
                steps.push(Step { place, earlier_visits: *count, is_in_call: phase == CALLING });
            }
            *count += 1;
        }
    }

    /// Returns `false` if the call ends first.
    fn run_to(&mut self, step: Step) -> Result<bool, Ended> {
        if let Place::Before(address) = step.place {
            self.tracee.break_at(Some(address));
        }
        let mut visits = 0;
        loop {
            let stop = self.tracee.run()?;
            if is_read(stop, END_BYTES) {
                return Ok(false);
            }
            let is_visit = matches!(stop, Stop::Step | Stop::Entry(_)) && self.place(stop) == Some(step.place);
            if is_visit && self.phase() != IDLE {
                // The other thread does not give way yet, so a signal at the entry of a wait interrupts it.
                if visits == step.earlier_visits {
                    return Ok(true);
                }
                visits += 1;
            }
            self.release_if_waiting(stop)?;
        }
    }

    fn run_to_read(&mut self, bytes: u64) -> Result<(), Ended> {
        loop {
            let stop = self.tracee.run()?;
            if is_read(stop, bytes) {
                return Ok(());
            }
            self.release_if_waiting(stop)?;
        }
    }

    fn release_if_waiting(&mut self, stop: Stop) -> Result<(), Ended> {
        let Stop::Entry(Call { number, arguments }) = stop else { return Ok(()) };
        let command = arguments[1] as c_int & libc::FUTEX_CMD_MASK;
        let is_futex_wait = number == libc::SYS_futex && matches!(command, libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET);
        if self.is_contended && (is_futex_wait || number == libc::SYS_read) {
            self.is_contended = false;
            self.releases.write_all(b"!").map_err(|_| Ended)?;
        }
        Ok(())
    }

    fn phase(&self) -> u64 {
        self.tracee.word(self.phase_address)
    }
}

fn is_read(stop: Stop, bytes: u64) -> bool {
    matches!(stop, Stop::Entry(Call { number: libc::SYS_read, arguments: [0, _, count] }) if count == bytes)
}
