//! Describes how an MPI call differs from the recording, and passes the text to the launcher, which adds the rank, the
//! thread and the source line.

use super::values;
use alloc::format;
use core::fmt::{self, Display};
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use relive_mpi_table::{Class, Scope};
use relive_rt::gate::divergence::{self, DivergenceInfo};
use relive_rt::state::{control, log, thread};
use relive_sys::linux::syscall;
use relive_trace::control::cause;
use relive_trace::control::rank::likely;
use relive_trace::mpi::entry::Entry;
use relive_trace::mpi::{Envelope, Signature};

/// The name of the function with this id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Named(pub(super) u32);

impl Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match relive_mpi_table::find_by_id(self.0) {
            Some(entry) => entry.fmt(f),
            None => f.write_str("an MPI function that this relive does not know"),
        }
    }
}

/// A call with the arguments that identify it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Described(pub(super) Signature);

impl Display for Described {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Signature { function, peer, tag, count } = self.0;
        let peer: &dyn Display = match peer {
            Signature::ANY => &"MPI_ANY_SOURCE",
            Signature::NO_PROCESS => &"MPI_PROC_NULL",
            _ => &peer,
        };
        let tag: &dyn Display = if tag == Signature::ANY { &"MPI_ANY_TAG" } else { &tag };
        Named(function).fmt(f)?;
        match relive_mpi_table::find_by_id(function).map(|entry| entry.function.class) {
            Some(Class::Send { .. } | Class::SendReceive(_) | Class::SendReceiveReplace(_)) => {
                write!(f, "(count {count}, dest {peer}, tag {tag})")
            }
            Some(Class::Receive(_)) => write!(f, "(count {count}, source {peer}, tag {tag})"),
            Some(Class::Probe(_) | Class::MatchedProbe(_)) => write!(f, "(source {peer}, tag {tag})"),
            Some(Class::Complete(Scope::Any | Scope::Some | Scope::All, _) | Class::StartAll) => {
                write!(f, "(count {count})")
            }
            Some(Class::Abort) => write!(f, "(errorcode {count})"),
            _ => Ok(()),
        }
    }
}

/// Reports a divergence and holds the calling thread until the launcher ends the process.
#[cold]
pub(super) fn diverge(likely: u64, pc: usize, text: fmt::Arguments<'_>) -> ! {
    let (rank, text) = (&control::control_block().rank, format!("{text}"));
    let length = text.len().min(rank.text.len()) as u32;
    if rank.text_len.compare_exchange(0, length, Ordering::AcqRel, Ordering::Relaxed).is_err() {
        log::hold();
    }
    rank.text.iter().zip(text.bytes()).for_each(|(to, byte)| to.store(byte, Ordering::Relaxed));
    let thread = thread::current().index.get();
    divergence::diverge(DivergenceInfo { cause: cause::MPI, thread, expected: likely, pc, ..DivergenceInfo::default() })
}

/// Ends a replay that cannot continue even though the program has not diverged.
#[cold]
pub(super) fn impossible(pc: usize, text: fmt::Arguments<'_>) -> ! {
    diverge(likely::IMPOSSIBLE, pc, text)
}

/// Ends a rank whose MPI library cannot be intercepted. Every rank has the same problem, so only rank 0 prints.
#[cold]
pub(super) fn give_up(text: fmt::Arguments<'_>) -> ! {
    /// The MPI launcher kills all ranks when one exits, so the other ranks wait this long for rank 0 to print. Then
    /// they exit with 125.
    const GRACE_MS: u32 = 2000;
    if control::control_block().rank.number.load(Ordering::Relaxed) == 0 {
        log::line(text);
    } else {
        syscall::futex_wait(&AtomicU32::new(0), 0, Some(GRACE_MS));
    }
    syscall::exit_group(125)
}

#[cold]
pub(super) fn other_call(number: u64, call: Signature, recorded: Signature, pc: usize) -> ! {
    let (call, recorded) = (Described(call), Described(recorded));
    diverge(likely::CALLS, pc, format_args!("MPI call {number} is {call}, but the recording has {recorded}"))
}

/// Reports that the hash of the calls differs. It last matched at call `verified`.
#[cold]
pub(super) fn earlier_call(verified: u64, number: u64, call: Signature, pc: usize) -> ! {
    let (first, call) = (verified + 1, Described(call));
    if first == number {
        diverge(
            likely::CALLS,
            pc,
            format_args!("MPI call {number}, {call}, comes after fewer failed tests than recorded"),
        );
    }
    diverge(
        likely::CALLS,
        pc,
        format_args!("one of the MPI calls {first} to {number} is not the recorded one; call {number} is {call}"),
    )
}

/// Reports that the checksum of the data differs. It last matched after call `verified`.
#[cold]
pub(super) fn other_data((verified, number): (u64, u64), function: u32, pc: usize) -> ! {
    let (first, name) = (verified + 1, Named(function));
    if first >= number {
        diverge(likely::DATA, pc, format_args!("MPI call {number}, {name}, received other data than recorded"));
    }
    diverge(
        likely::DATA,
        pc,
        format_args!(
            "one of the MPI calls {first} to {number} received other data than recorded; call {number} is {name}"
        ),
    )
}

/// Warns, once per process, that untyped messages differ. The replay continues.
#[cold]
pub(super) fn warn_of_other_bytes((verified, number): (u64, u64)) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    if !HAS_WARNED.swap(true, Ordering::Relaxed) {
        let (rank, first) = (control::control_block().rank.number.load(Ordering::Relaxed), (verified + 1).min(number));
        log::line(format_args!(
            "rank {rank} received other bytes than recorded in its MPI calls {first} to {number}; they were sent as \
             MPI_BYTE or MPI_CHAR and may be padding, so the replay goes on"
        ));
    }
}

#[cold]
pub(super) fn other_message(call: Signature, Envelope { source, tag }: Envelope, pc: usize) -> ! {
    let call = Described(call);
    diverge(
        likely::CALLS,
        pc,
        format_args!("{call} cannot match the recorded message, from rank {source} with tag {tag}"),
    )
}

#[cold]
pub(super) fn after_last_call(what: &dyn Display, calls: u64, pc: usize) -> ! {
    diverge(
        likely::CALLS,
        pc,
        format_args!("the program reaches {what}, but the recording ends after {calls} MPI calls"),
    )
}

/// Reports that the program does `what`, but the next entry of the log is for something else.
#[cold]
pub(super) fn other_entry(what: &dyn Display, entry: &Entry<'_>, pc: usize) -> ! {
    let recorded: &dyn Display = match *entry {
        Entry::Call(call, _) => &Described(call),
        Entry::Number { series, .. } => &values::name_of_series(series),
        Entry::Index(_) => &"the completion of one of several requests",
        Entry::Bytes(_) => &"random bytes or a resource usage",
        Entry::Init { .. } => &"MPI_Init",
        Entry::LastPosition(_) | Entry::After { .. } | Entry::Marked(_) => &"an OpenMP operation",
        Entry::Abort { .. } => &"MPI_Abort",
        Entry::Ordered(_) => &"an operation of its threads",
        Entry::Posted(_) => &"a send, a receive or a probe",
        Entry::Data(_) | Entry::Match(..) | Entry::Cancelled(_) | Entry::Failed { .. } => &"the end of an MPI call",
    };
    diverge(likely::CALLS, pc, format_args!("the program reaches {what}, but the recording has {recorded} next"))
}
