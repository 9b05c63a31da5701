//! The row that describes one system call, and the methods with which the table writes it.
//!
//! The scheduler, the ordering of I/O, the race detector, the event log and the interceptors of cancellation points all
//! read this row. Its properties decide which events and records a trace has, so changing those of a released row needs
//! a new trace format. Every `u8` in this file is the index of an argument.

use crate::{Output, Treatment, row};

/// One system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The kernel's name for the call, without the `__NR_` prefix.
    pub name: &'static str,
    /// How recording and replay treat the call.
    pub treatment: Treatment,
    /// The outputs of an executed call. The recording can store them, so that replay executes only the call's effect
    /// and takes the outputs from the trace.
    pub execute_outputs: &'static [Output],
    /// When the call may block.
    pub blocking: Option<Blocking>,
    /// How the call orders threads.
    pub order: Option<Order>,
    /// What the call does with descriptors.
    pub descriptors: Option<DescriptorUse>,
    /// The timeout after which the call returns 0. A timeout that ends with an error is recorded like any failure.
    pub timeout: Option<Timeout>,
    /// The signal mask that the kernel installs for the duration of the call.
    pub mask: Option<SignalMask>,
    /// Whether the preloaded library counts libc's wrappers of the call as cancellation points.
    pub is_cancellation_point: bool,
}

/// When a call may block. The serial scheduler runs another thread meanwhile: a row that wrongly lacks this property
/// can deadlock the program, and one that wrongly has it costs two context switches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocking {
    /// Whatever the arguments are, except with a timeout of zero milliseconds.
    Indefinitely,
    /// The call only sleeps.
    ForTime,
    /// The call only waits for a signal handler to run.
    ForSignal,
    /// Unless the options in this argument include `WNOHANG`.
    ForChild(u8),
    /// If the `fcntl` command waits for a lock.
    ForFileLock,
    /// If the descriptor in the first argument is blocking and is not a regular file.
    OnDescriptor,
    /// If the descriptor in the first argument is not a regular file, even with `O_NONBLOCK`.
    OnDevice,
    /// If the path in the first argument names a special file, such as a FIFO.
    OnPath,
    /// Like [`Blocking::OnPath`], for a path in the second argument that is relative to the folder in the first.
    OnPathAt,
    /// Depending on the `futex` command, which the scheduler interprets itself.
    OnFutex,
}

/// How a call orders threads. A release event precedes the call, and an acquire event follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// May unblock another thread.
    Releases,
    /// Releases, but only through the descriptor in the first argument.
    ReleasesDescriptor,
    /// May have waited for another thread, unless it failed.
    Acquires,
    /// Releases and acquires.
    Exchanges,
    /// Releases through the descriptor in the first argument, and acquires.
    ExchangesDescriptor,
    /// Acquires if it reports a ready descriptor.
    Awaits,
    /// Acquires even if it fails.
    Observes,
    /// Observes, and releases through the names of files.
    ChangesNames,
    /// Changes names if the open flags in this argument write, create or truncate. Otherwise only observes.
    ByOpenFlags(u8),
    /// Exchanges through its descriptor if the `fcntl` command takes or releases a lock.
    ByFcntlCommand,
    /// Acquires if the `ioctl` request is `FIONREAD`.
    ByIoctlRequest,
    /// Sends a signal.
    SendsSignal,
    /// Accepts a signal, or reports that one is pending.
    ReceivesSignal,
    /// Collects a child's exit status.
    Reaps,
    /// Waits on a futex word, or wakes its waiters.
    FutexWord,
    /// Releases and acquires the System V semaphore set in the first argument.
    SemaphoreSet,
    /// Releases and acquires the System V message queue in the first argument.
    MessageQueue,
    /// Releases and acquires all POSIX message queues.
    PosixQueue,
}

/// What a call does to descriptors, and what it observes. The race detector learns from it which calls are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DescriptorUse {
    /// Opens the path in this argument.
    Opens(u8),
    /// Creates a pipe or socket pair, in the array in this argument.
    CreatesPair(u8),
    /// Creates a descriptor that is connected only to its duplicates.
    CreatesPrivate,
    /// Creates a descriptor that may be connected to any other.
    CreatesOther,
    /// Creates an epoll instance.
    CreatesPoller,
    /// Creates a socket.
    CreatesSocket,
    /// Observes the socket in the first argument, and creates another.
    Accepts,
    /// Duplicates the descriptor in the first argument.
    Duplicates,
    /// Duplicates it to a number that may be in use.
    Replaces,
    /// Observes the descriptor in the first argument, and duplicates it if the `fcntl` command says so.
    Controls,
    /// Closes the descriptor in the first argument.
    Closes,
    /// Closes the descriptors from the first argument to the second.
    ClosesRange,
    /// Adds the descriptor in the third argument to the epoll instance in the first.
    AddsToPoller,
    /// Observes the descriptor in the first argument.
    Reads,
    /// Observes the ready descriptors of a `pollfd` array.
    Polls,
    /// Observes the ready descriptors of three `fd_set` arguments.
    Selects,
    /// Observes the file whose path is the argument with this index.
    LooksUp(u8),
    /// Gives the file at the first of these arguments the path at the second.
    Aliases(u8, u8),
    /// Observes the names in the directory whose descriptor is the first argument.
    Lists,
    /// Observes the file whose path is the second argument or, if that is empty, the descriptor in the first.
    Stats,
    /// May observe any descriptor.
    ObservesAll,
}

/// Where a call takes its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// An `int` of milliseconds, negative for no limit.
    Milliseconds(u8),
    /// The address of a `struct timespec`.
    Timespec(u8),
    /// The address of a `struct timeval`.
    Timeval(u8),
    /// The address of a `struct timespec` that may be a deadline.
    TimespecOrDeadline {
        /// The argument with the address.
        time: u8,
        /// The argument that has `TIMER_ABSTIME` for a deadline.
        flags: u8,
    },
}

/// Where a call takes its temporary signal mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalMask {
    /// The argument points to the set.
    Direct(u8),
    /// The argument points to two words: the set's address and its size.
    Indirect(u8),
}

impl SignalMask {
    /// The index of the argument.
    pub const fn argument(self) -> usize {
        let (Self::Direct(index) | Self::Indirect(index)) = self;
        index as usize
    }
}

impl DescriptorUse {
    /// What the system call with this number does with descriptors.
    pub const fn of(number: usize) -> Option<Self> {
        row(number).descriptors
    }
}

impl Call {
    /// Whether the call only sleeps.
    pub const fn is_sleep(&self) -> bool {
        matches!(self.blocking, Some(Blocking::ForTime))
    }

    /// Whether the call sends a signal.
    pub const fn sends_signal(&self) -> bool {
        matches!(self.order, Some(Order::SendsSignal))
    }

    /// Whether the call takes `fd_set` arguments.
    pub const fn takes_sets(&self) -> bool {
        matches!(self.descriptors, Some(DescriptorUse::Selects))
    }

    /// Whether the call may block, judging by its arguments alone. False for [`Blocking::OnFutex`].
    pub const fn may_block(&self, arguments: &[usize; 6]) -> bool {
        const WNOHANG: usize = 1;
        const F_SETLKW: u32 = 7;
        const F_OFD_SETLKW: u32 = 38;
        match self.blocking {
            None | Some(Blocking::OnFutex) => false,
            Some(Blocking::ForChild(options)) => arguments[options as usize] & WNOHANG == 0,
            Some(Blocking::ForFileLock) => matches!(arguments[1] as u32, F_SETLKW | F_OFD_SETLKW),
            Some(_) => !self.has_zero_timeout(arguments),
        }
    }

    /// Whether the call, if it returns 0, has waited until its timeout.
    #[inline]
    pub const fn is_timed_wait(&self, arguments: &[usize; 6]) -> bool {
        self.timeout.is_some() && !self.has_zero_timeout(arguments)
    }

    /// A timeout in memory never counts as zero: it may be unreadable, and the kernel may overwrite it.
    const fn has_zero_timeout(&self, arguments: &[usize; 6]) -> bool {
        matches!(self.timeout, Some(Timeout::Milliseconds(index)) if arguments[index as usize] as i32 == 0)
    }

    pub(crate) const fn writes(self, execute_outputs: &'static [Output]) -> Self {
        Self { execute_outputs, ..self }
    }

    pub(crate) const fn blocks(self, blocking: Blocking) -> Self {
        Self { blocking: Some(blocking), ..self }
    }

    pub(crate) const fn orders(self, order: Order) -> Self {
        Self { order: Some(order), ..self }
    }

    pub(crate) const fn descriptors(self, descriptors: DescriptorUse) -> Self {
        Self { descriptors: Some(descriptors), ..self }
    }

    pub(crate) const fn timeout(self, timeout: Timeout) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    pub(crate) const fn mask(self, mask: SignalMask) -> Self {
        Self { mask: Some(mask), ..self }
    }

    pub(crate) const fn cancellation_point(self) -> Self {
        Self { is_cancellation_point: true, ..self }
    }
}

/// The row of a call that neither blocks nor concerns other threads. The methods of [`Call`] add those properties.
pub(crate) const fn call(name: &'static str, treatment: Treatment) -> Call {
    Call {
        name,
        treatment,
        execute_outputs: &[],
        blocking: None,
        order: None,
        descriptors: None,
        timeout: None,
        mask: None,
        is_cancellation_point: false,
    }
}

#[cfg(test)]
mod tests {
    use super::{Blocking, Call, DescriptorUse, Order, Timeout};
    use crate::table::tests::all;
    use crate::{number_of, row};

    fn named(name: &str) -> &'static Call {
        row(number_of(name).expect("a call"))
    }

    #[test]
    fn a_call_that_waits_is_marked_as_blocking() {
        for (_, call) in all() {
            let awaits = matches!(call.order, Some(Order::Awaits | Order::Reaps));
            let opens = matches!(call.descriptors, Some(DescriptorUse::Opens(_) | DescriptorUse::Accepts));
            if awaits || opens || call.timeout.is_some() || call.mask.is_some() {
                assert!(call.blocking.is_some(), "{} would deadlock a serial recording", call.name);
            }
            assert!(!call.is_sleep() || call.timeout.is_some(), "{} sleeps without a timeout", call.name);
        }
    }

    #[test]
    fn a_call_that_acquires_from_files_says_what_it_observes() {
        use Order::{Acquires, Awaits, ByOpenFlags, ChangesNames, Exchanges, ExchangesDescriptor, Observes};
        for (_, call) in all() {
            if let Some(
                Acquires | Exchanges | ExchangesDescriptor | Awaits | Observes | ChangesNames | ByOpenFlags(_),
            ) = call.order
            {
                assert!(call.descriptors.is_some(), "{}", call.name);
            }
        }
    }

    #[test]
    fn argument_indexes_are_below_six() {
        for (_, call) in all() {
            let check = |index: u8| assert!(index < 6, "{}", call.name);
            if let Some(Blocking::ForChild(index)) = call.blocking {
                check(index);
            }
            if let Some(Order::ByOpenFlags(index)) = call.order {
                check(index);
            }
            if let Some(
                DescriptorUse::Opens(index) | DescriptorUse::CreatesPair(index) | DescriptorUse::LooksUp(index),
            ) = call.descriptors
            {
                check(index);
            }
            if let Some(mask) = call.mask {
                check(mask.argument() as u8);
            }
            match call.timeout {
                Some(Timeout::Milliseconds(index) | Timeout::Timespec(index) | Timeout::Timeval(index)) => check(index),
                Some(Timeout::TimespecOrDeadline { time, flags }) => check(time.max(flags)),
                None => {}
            }
        }
    }

    #[test]
    fn arguments_decide_whether_a_call_blocks() {
        for (name, blocking, prompt) in [
            ("poll", [0, 0, usize::MAX, 0, 0, 0], [0, 0, 1 << 32, 0, 0, 0]),
            ("wait4", [0, 0, 2, 0, 0, 0], [0, 0, 3, 0, 0, 0]),
            ("fcntl", [3, 7, 0, 0, 0, 0], [3, 6, 0, 0, 0, 0]),
        ] {
            assert!(named(name).may_block(&blocking), "{name}");
            assert!(!named(name).may_block(&prompt), "{name}");
        }
    }

    #[test]
    fn polling_is_not_a_timed_wait() {
        assert!(named("epoll_wait").is_timed_wait(&[0, 0, 0, 5, 0, 0]));
        assert!(!named("epoll_wait").is_timed_wait(&[0; 6]));
        assert!(!named("read").is_timed_wait(&[1; 6]));
    }
}
