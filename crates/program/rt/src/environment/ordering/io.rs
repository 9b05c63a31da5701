//! I/O synchronisation: ordering between threads through descriptors (pipes, sockets, eventfds), through files, their
//! names and their locks, and through signals that no handler receives.
//!
//! When the environment is recorded, replay does not run these calls. A read gets its data from the trace and does not
//! wait for the writer, yet the writer's earlier stores must be visible. So a call that may unblock another thread has
//! a release event before it starts, and a call that may have been unblocked has an acquire event after it returns. All
//! these events are on one object, because only the kernel knows which descriptors are connected and which names refer
//! to the same file. Signals have an object of their own. The race detector treats each event as an edge in one
//! direction, and only between descriptors that may be connected.
//!
//! Only calls that the program makes itself count, through a libc function or its own `syscall` instruction, because
//! libc also makes calls inside other events. A thread that has always been the only one has no such events, unless its
//! process shares memory.

use super::{futex, ordered_lock};
use crate::environment::output::fd_table;
use crate::gate::kernel_clock;
use crate::gate::operation::{Action, are_accesses_wanted, report_event};
use crate::scheduler::restoring;
use crate::state::control::{self, Mode};
use crate::state::object_clock::{IoTarget, ObjectClock, SyncDirection, clock_of_files, clocks_of_signals};
use crate::state::{shared_mappings, thread};
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_order::Kind;
use relive_sys::linux::constants::{O_ACCMODE, O_TRUNC};
use relive_syscall_table::Order;

/// The channel that a call synchronises through, which selects the object of its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// No synchronisation and no event.
    Nothing,
    /// Descriptors, files and file names.
    Files,
    /// A signal.
    Signals,
    /// The exit of a process, which may arrive through a descriptor or a signal.
    Exits,
    /// A futex word. This is an event only at the `atomics` level; at other levels replay really waits on the futex.
    Futex,
}

/// How a system call synchronises with other threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IoSync {
    /// The channel on which the call may unblock another thread, by supplying data or by closing.
    releases: Channel,
    /// The channel on which the call may wait for another thread or observe its effects.
    acquires: Channel,
    /// The call acquires only if its result is at least this value.
    result_min: i8,
    /// What the release concerns, for the race detector.
    target: IoTarget,
}

impl IoSync {
    /// The call does not synchronise.
    pub const NOTHING: Self =
        Self { releases: Channel::Nothing, acquires: Channel::Nothing, result_min: 0, target: IoTarget::Unknown };
    /// The call may unblock another thread.
    pub const RELEASES: Self = Self { releases: Channel::Files, ..Self::NOTHING };
    /// The call may have waited for another thread, unless it failed.
    pub const ACQUIRES: Self = Self { acquires: Channel::Files, ..Self::NOTHING };
    /// The call both releases and acquires.
    pub const EXCHANGES: Self = Self { releases: Channel::Files, ..Self::ACQUIRES };
    /// Like [`IoSync::ACQUIRES`], but only if the call reports a ready descriptor.
    pub const AWAITS: Self = Self { result_min: 1, ..Self::ACQUIRES };
    /// The call observes the effects of other threads, even if it fails.
    pub const OBSERVES: Self = Self { result_min: i8::MIN, ..Self::ACQUIRES };
    /// Like [`IoSync::OBSERVES`], and other threads can observe the call's effects.
    pub const MODIFIES_AND_OBSERVES: Self =
        Self { releases: Channel::Files, target: IoTarget::Names, ..Self::OBSERVES };
    /// The call sends a signal.
    pub const SENDS: Self = Self { releases: Channel::Signals, ..Self::NOTHING };
    /// The call accepts a signal, or reports that one is pending.
    pub const RECEIVES: Self = Self { acquires: Channel::Signals, ..Self::NOTHING };
    /// The call collects a child's exit status.
    pub const REAPS: Self = Self { acquires: Channel::Exits, ..Self::NOTHING };
    /// The call waits on a futex word, or wakes its waiters.
    pub(crate) const FUTEX: Self =
        Self { releases: Channel::Futex, acquires: Channel::Futex, result_min: i8::MIN, ..Self::NOTHING };

    /// How the system call with this number and these arguments synchronises.
    #[inline]
    pub fn of(number: usize, arguments: &[usize; 6]) -> Self {
        let order = relive_syscall_table::row(number).order;
        match order {
            Some(Order::ByOpenFlags(flags)) => {
                Self::of_opening(arguments[usize::from(flags) - 1], arguments[usize::from(flags)])
            }
            Some(Order::ByFcntlCommand) if !locks_file(arguments[1]) => Self::NOTHING,
            Some(Order::ByIoctlRequest) if arguments[1] as u32 != FIONREAD => Self::NOTHING,
            _ if Self::has_descriptor(order) => Self::of_order(order).on_descriptor(arguments[0]),
            _ => Self::of_order(order),
        }
    }

    /// The most that a call with this order does, whatever its arguments are.
    #[inline]
    pub(crate) const fn of_order(order: Option<Order>) -> Self {
        let Some(order) = order else { return Self::NOTHING };
        match order {
            Order::Releases | Order::ReleasesDescriptor => Self::RELEASES,
            Order::Acquires | Order::ByIoctlRequest => Self::ACQUIRES,
            Order::Exchanges | Order::ExchangesDescriptor | Order::ByFcntlCommand => Self::EXCHANGES,
            Order::Awaits => Self::AWAITS,
            Order::Observes => Self::OBSERVES,
            Order::ChangesNames | Order::ByOpenFlags(_) => Self::MODIFIES_AND_OBSERVES,
            Order::SendsSignal => Self::SENDS,
            Order::ReceivesSignal => Self::RECEIVES,
            Order::Reaps => Self::REAPS,
            Order::FutexWord => Self::FUTEX,
            // `sysv_ipc` orders these, on objects of their own.
            Order::SemaphoreSet | Order::MessageQueue | Order::PosixQueue => Self::NOTHING,
        }
    }

    /// Whether a call with this order releases only through the descriptor in its first argument.
    pub(crate) const fn has_descriptor(order: Option<Order>) -> bool {
        matches!(order, Some(Order::ReleasesDescriptor | Order::ExchangesDescriptor | Order::ByFcntlCommand))
    }

    /// How the call synchronises, given that it acts only on `descriptor`.
    #[inline]
    #[must_use]
    pub const fn on_descriptor(self, descriptor: usize) -> Self {
        Self { target: IoTarget::Descriptor(descriptor as u32), ..self }
    }

    /// How opening the file at `path` with these flags synchronises. Even a read-only open acquires: the file may be a FIFO, which
    /// blocks.
    pub const fn of_opening(path: usize, flags: usize) -> Self {
        const O_CREAT: usize = 0o100;
        if flags & (O_ACCMODE | O_CREAT | O_TRUNC) == 0 { Self::OBSERVES } else { Self::modifies(path) }
    }

    const fn modifies(path: usize) -> Self {
        Self { target: IoTarget::Path(path), ..Self::MODIFIES_AND_OBSERVES }
    }

    /// Whether the call synchronises at all.
    pub fn synchronises(self) -> bool {
        self != Self::NOTHING
    }

    /// Whether the call only observes, and so cannot unblock another thread.
    pub fn only_observes(self) -> bool {
        self == Self::OBSERVES
    }

    /// Packs what is needed after the call into a word for [`IoSync::from_word`].
    pub const fn as_word(self) -> usize {
        self.releases as usize | (self.acquires as usize) << 8 | (self.result_min as u8 as usize) << 16
    }

    /// Unpacks the result of [`IoSync::as_word`].
    pub const fn from_word(word: usize) -> Self {
        const KNOWN: [Channel; 5] =
            [Channel::Nothing, Channel::Files, Channel::Signals, Channel::Exits, Channel::Futex];
        Self {
            releases: KNOWN[word & 7],
            acquires: KNOWN[word >> 8 & 7],
            result_min: (word >> 16) as i8,
            ..Self::NOTHING
        }
    }

    /// How `fopen` of `path` with this mode synchronises.
    ///
    /// # Safety
    /// `mode` must be a NUL-terminated string.
    pub unsafe fn of_stream(path: usize, mode: *const u8) -> Self {
        // SAFETY: guaranteed by the caller; the second byte is read only if the first is not NUL.
        let (first, second) = unsafe { (*mode, if *mode == 0 { 0 } else { *mode.add(1) }) };
        if first == b'r' && second != b'+' { Self::OBSERVES } else { Self::modifies(path) }
    }

    /// Does all the ordering before a call with these arguments, made at `pc`.
    #[inline]
    pub fn begins(self, arguments: &[usize; 6], pc: usize) {
        self.before(pc);
        futex::begins(self, arguments, pc);
        // A thread that the call unblocks must come after the event too. A read can also unblock a writer, by making
        // room.
        if !self.only_observes() {
            kernel_clock::may_wake();
        }
        if self.releases == Channel::Futex {
            Action::UsesFutex(arguments[0]).report();
        }
    }

    /// Does all the ordering after a call that returned `result`.
    #[inline]
    pub fn ended(self, result: isize, pc: usize) {
        if self.acquires != Channel::Nothing {
            kernel_clock::may_have_waited();
            self.after(result, pc);
        }
        futex::ended(self, pc);
    }

    /// The release event before a call.
    #[inline]
    pub fn before(self, pc: usize) {
        in_order(self.releases, SyncDirection::ReleaseTo(self.target), pc);
    }

    /// The acquire event after a call that returned `result`.
    #[inline]
    pub fn after(self, result: isize, pc: usize) {
        if self.acquires != Channel::Nothing && result >= isize::from(self.result_min) {
            in_order(self.acquires, SyncDirection::AcquireObserved, pc);
        }
    }
}

/// The ioctl that returns the number of readable bytes.
pub const FIONREAD: u32 = 0x541B;

/// Whether an `fcntl` command takes or releases a file lock.
pub const fn locks_file(command: usize) -> bool {
    const F_SETLK: usize = 6;
    const F_SETLKW: usize = 7;
    const F_OFD_SETLK: usize = 37;
    const F_OFD_SETLKW: usize = 38;
    matches!(command as u32 as usize, F_SETLK | F_SETLKW | F_OFD_SETLK | F_OFD_SETLKW)
}

/// A release event: the calling thread may be about to unblock another thread through the `descriptor` of a stream.
///
/// `pc` is the return address into the program.
#[inline]
pub fn release(descriptor: usize, pc: usize) {
    IoSync { target: IoTarget::Stream(descriptor as u32), ..IoSync::RELEASES }.before(pc);
}

/// An acquire event: the calling thread has made a call that may have waited for another thread's call.
#[inline]
pub fn acquire(pc: usize) {
    in_order(Channel::Files, SyncDirection::AcquireObserved, pc);
}

#[inline]
fn in_order(channel: Channel, direction: SyncDirection, pc: usize) {
    let is_traced = || thread::current_if_known().is_some_and(|thread| !thread.passthrough.get());
    if !matches!(channel, Channel::Nothing | Channel::Futex) && is_ordered() && is_traced() {
        in_order_of(channel, direction, |kind, cells, direction| ordered_lock::event_of(kind, cells, direction, pc));
    }
}

/// Runs `call` in the replay of a trace that has no events for it, and gives the race detector those that it would have.
/// A stream's lock protects the descriptor if the call `is_of_stream`.
pub(crate) fn with_edges(
    number: usize,
    arguments: &[usize; 6],
    is_of_stream: bool,
    call: impl FnOnce() -> isize,
) -> isize {
    let report = |kind, cells: &[&ObjectClock], direction| {
        thread::current().sync_direction.set(direction);
        report_event(kind, cells, false);
        thread::current().sync_direction.set(None);
    };
    let IoSync { releases, acquires, result_min, target } = IoSync::of(number, arguments);
    let target = match target {
        IoTarget::Descriptor(descriptor) if is_of_stream => IoTarget::Stream(descriptor),
        other => other,
    };
    if releases != Channel::Nothing {
        in_order_of(releases, SyncDirection::ReleaseTo(target), report);
    }
    let result = call();
    if acquires != Channel::Nothing && result >= isize::from(result_min) {
        in_order_of(acquires, SyncDirection::AcquireObserved, report);
    }
    result
}

/// Calls `take` with the kind, the objects and the direction of the event.
#[inline(never)]
fn in_order_of(
    channel: Channel,
    direction: SyncDirection,
    take: impl Fn(Kind, &[&ObjectClock], Option<SyncDirection>),
) {
    match (channel, direction) {
        (Channel::Signals, SyncDirection::ReleaseTo(_)) => {
            take(Kind::Kill, &clocks_of_signals(), None);
        }
        (Channel::Signals, _) => {
            take(Kind::Deliver, &clocks_of_signals(), None);
        }
        // No thread of the program reads what is written to the session's standard output or error.
        (_, SyncDirection::ReleaseTo(IoTarget::Descriptor(descriptor) | IoTarget::Stream(descriptor)))
            if are_accesses_wanted() && fd_table::echo_target(descriptor as usize).is_some() =>
        {
            take(Kind::LibcCall, &[clock_of_files()], Some(SyncDirection::Outward));
        }
        // Signals and process exits can also arrive through a descriptor (signalfd, pidfd).
        (_, SyncDirection::AcquireObserved) if channel == Channel::Exits || fd_table::may_carry_signals() => {
            // A child may have exited because of anything that was sent to it.
            let direction = if channel == Channel::Exits { SyncDirection::Acquire } else { direction };
            let [own, others] = clocks_of_signals();
            take(Kind::LibcCall, &[clock_of_files(), own, others], Some(direction));
        }
        _ => take(Kind::LibcCall, &[clock_of_files()], Some(direction)),
    }
}

/// Whether the calling thread's I/O calls are events.
pub fn is_ordered() -> bool {
    crate::state::control::has_environment()
        && (ordered_lock::ordering_mode() != Mode::Off
            || shared_mappings::has_shared_memory() && control::mode() != Mode::Off)
}

/// The code ranges of libc and the dynamic loader, as start and length. No other code makes system calls inside an
/// event.
static LIBRARIES: [[AtomicUsize; 2]; 4] = [const { [const { AtomicUsize::new(0) }; 2] }; 4];

/// Called for each binary that was mapped before the program started. Remembers `range` if `path` is part of libc or
/// the dynamic loader.
pub(crate) fn note_libc_code(range: &Range<usize>, path: &[u8]) {
    const OURS: [&[u8]; 5] = [b"libc.so.", b"libc-2.", b"ld-linux", b"ld-2.", b"libpthread"];
    let name = path.rsplit(|&byte| byte == b'/').next().unwrap_or(path);
    if !OURS.iter().any(|start| name.starts_with(start)) {
        return;
    }
    if let Some(free) = LIBRARIES.iter().find(|[_, length]| length.load(Ordering::Relaxed) == 0) {
        free[0].store(range.start, Ordering::Relaxed);
        free[1].store(range.len(), Ordering::Relaxed);
    }
}

/// Whether `pc` is in libc or the dynamic loader.
#[inline]
pub(crate) fn is_in_libc(pc: usize) -> bool {
    LIBRARIES
        .iter()
        .any(|[start, length]| pc.wrapping_sub(start.load(Ordering::Relaxed)) < length.load(Ordering::Relaxed))
}

/// Runs `call` for a `syscall` instruction, with I/O synchronisation events unless `pc` is in libc. `call` returns
/// `None` if it changed the context instead of producing a result.
#[inline]
pub(crate) fn around_instruction(
    number: usize,
    arguments: &[usize; 6],
    pc: usize,
    call: impl FnOnce() -> Option<isize>,
) -> Option<isize> {
    if is_in_libc(pc) {
        return call();
    }
    let sync = IoSync::of(number, arguments);
    if !sync.synchronises() {
        return call();
    }
    if !restoring::is_on() {
        sync.begins(arguments, pc);
    }
    let result = call();
    if let Some(result) = result {
        sync.ended(result, pc);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::IoSync;
    use relive_sys::linux::syscall::number::{
        CLOSE, EPOLL_PWAIT, FCNTL, GETPID, OPENAT, READ, SENDFILE, TGKILL, WRITE,
    };

    #[test]
    fn calls_synchronise_as_their_rows_say() {
        let expected = [
            (READ, IoSync::ACQUIRES),
            (WRITE, IoSync::RELEASES.on_descriptor(0)),
            (CLOSE, IoSync::RELEASES.on_descriptor(0)),
            (SENDFILE, IoSync::EXCHANGES),
            (EPOLL_PWAIT, IoSync::AWAITS),
            (TGKILL, IoSync::SENDS),
            (GETPID, IoSync::NOTHING),
            (usize::MAX, IoSync::NOTHING),
        ];
        for (number, sync) in expected {
            assert_eq!(IoSync::of(number, &[0; 6]), sync, "{number}");
        }
    }

    #[test]
    fn arguments_distinguish_file_locks_and_file_creation() {
        let of = |number, argument: [usize; 3]| IoSync::of(number, &[argument[0], argument[1], argument[2], 0, 0, 0]);
        assert_eq!(
            [1, 6, 7, 37, 38].map(|command| of(FCNTL, [3, command, 0]).synchronises()),
            [false, true, true, true, true]
        );
        assert_eq!(of(OPENAT, [0, 0, 0o2_000_000]), IoSync::OBSERVES);
        assert_eq!(of(OPENAT, [0, 8, 0o301]), IoSync::modifies(8));
    }
}
