//! The schedule of a thread that was recorded at the serial level: where it stopped running, and when it ran again.
//!
//! Only one thread of a scheduler runs at a time. Each run has a *ticket*, its number among the runs of that scheduler.
//! A schedule is stored in chunks of its own, because a thread can be switched out while it writes its stream.
//! `docs/trace-format.md` lists the codes.

use crate::record::Malformed;
use relive_tape::varint;

/// The size of the longest entry.
pub const ENTRY_BYTES_MAX: usize = 42;

/// The trigger of a process at the syscall level, which is under the scheduler from its first instruction.
pub const FIRST_INSTRUCTION: u64 = 0;

const START: u8 = 1;
const WAIT: u8 = 2;
const PREEMPT: u8 = 3;
const SIGNAL: u8 = 4;
const MARK: u8 = 5;
const BUFFER: u8 = 6;
const RETURN: u8 = 7;
/// The first of eight codes: bit 2 is set for the shared scheduler, and bits 0 and 1 are the [`Wake`].
const RESUME: u8 = 8;
const SIGNAL_MAX: u8 = 64;

/// How far a thread has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The number of anchors since the thread came under the scheduler. An anchor is an event other than a lock or an
    /// unlock, or an emulated system call other than a clock read.
    pub anchors: u64,
    /// The number of ticks since the last anchor. A tick is an indirect or taken backward branch of the program.
    pub ticks: u64,
    /// The number of completed events.
    pub events: u64,
}

/// What ended a wait on a futex.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// Another thread, or the wait was not on a futex.
    Woken,
    /// The timeout.
    TimedOut,
    /// A signal, and the call failed with `EINTR`.
    Interrupted,
    /// A signal, and the call started again.
    Restarted,
}

/// A moment between two runs, at which a trace can be cut. Times are microseconds since the start of the recording.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The time of the process's previous mark.
    pub since: u64,
    /// The time of this one.
    pub time: u64,
    /// The value that the debugger's clock takes here, so that it does not depend on where a replay has begun.
    pub clock: u64,
}

impl Mark {
    /// Whether this is its process's first mark from the time `cut` on.
    pub fn is_at(&self, cut: u64) -> bool {
        self.since < cut && cut <= self.time
    }
}

/// One entry of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The thread's process came under the scheduler.
    Start {
        /// The number of the occasion, from 1, among those at which the process could have done so, or
        /// [`FIRST_INSTRUCTION`].
        trigger: u64,
    },
    /// The thread began a run.
    Resume {
        /// The number of the run.
        ticket: u64,
        /// Whether the run belongs to the scheduler of all processes that share memory, and not to the process's own.
        is_shared: bool,
        /// What ended the wait before it.
        wake: Wake,
    },
    /// The thread ended its run inside an intercepted function or a system call.
    Wait(Position),
    /// The thread ended its run before the instruction at this address.
    Preempt(Position, u64),
    /// The thread received this signal before the instruction at this address.
    Signal(Position, u64, u8),
    /// The thread's next run is the first of its process after this mark. Added in format 18.
    Mark(Mark),
    /// The stores of the thread from the instruction at this address on stayed in its store buffer during the preemption
    /// that follows. Added in format 18.
    Buffer(Position, u64),
    /// The function that begins at this address returned 0 without running: a spurious wake-up. Added in format 21.
    Return(Position, u64),
}

impl Entry {
    /// Where the thread was, for the entries that say so.
    pub fn position(&self) -> Option<Position> {
        match *self {
            Self::Start { .. } | Self::Mark(_) | Self::Resume { .. } => None,
            Self::Wait(at)
            | Self::Preempt(at, _)
            | Self::Buffer(at, _)
            | Self::Return(at, _)
            | Self::Signal(at, ..) => Some(at),
        }
    }

    /// Writes the entry and returns its size.
    pub fn encode(&self, into: &mut [u8; ENTRY_BYTES_MAX]) -> usize {
        let (code, fields): (u8, &[u64]) = match *self {
            Self::Start { trigger } => (START, &[trigger]),
            Self::Resume { ticket, is_shared, wake } => (RESUME | u8::from(is_shared) << 2 | wake as u8, &[ticket]),
            Self::Mark(mark) => (MARK, &[mark.since, mark.time, mark.clock]),
            Self::Buffer(at, ip) => (BUFFER, &[at.anchors, at.ticks, at.events, ip]),
            Self::Return(at, ip) => (RETURN, &[at.anchors, at.ticks, at.events, ip]),
            Self::Wait(at) => (WAIT, &[at.anchors, at.ticks, at.events]),
            Self::Preempt(at, ip) => (PREEMPT, &[at.anchors, at.ticks, at.events, ip]),
            Self::Signal(at, ip, number) => (SIGNAL, &[at.anchors, at.ticks, at.events, ip, number.into()]),
        };
        into[0] = code;
        let mut size = 1;
        for &value in fields {
            size = varint::write_at(into, size, value);
        }
        size
    }
}

/// Decodes a schedule. As an iterator it ends at the first malformed entry.
#[derive(Clone, Copy, Debug, Default)]
pub struct Entries<'a>(&'a [u8]);

impl<'a> Entries<'a> {
    /// Starts at the first of `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The number of bytes that are not decoded yet.
    pub const fn remaining(&self) -> usize {
        self.0.len()
    }

    /// Those bytes.
    pub const fn rest(&self) -> &'a [u8] {
        self.0
    }

    fn position(&mut self) -> Result<Position, Malformed> {
        let [anchors, ticks, events] = [(); 3].map(|()| varint::read(&mut self.0));
        Ok(Position { anchors: anchors?, ticks: ticks?, events: events? })
    }

    /// Decodes the fields of the entry with this code. Returns `None` if they are malformed, or there is no such code.
    fn fields(&mut self, code: u8) -> Option<Entry> {
        const WAKES: [Wake; 4] = [Wake::Woken, Wake::TimedOut, Wake::Interrupted, Wake::Restarted];
        Some(match code {
            START => Entry::Start { trigger: varint::read(&mut self.0).ok()? },
            MARK => {
                let [since, time, clock] = [(); 3].map(|()| varint::read(&mut self.0).ok());
                Entry::Mark(Mark { since: since?, time: time?, clock: clock? })
            }
            WAIT => Entry::Wait(self.position().ok()?),
            PREEMPT => Entry::Preempt(self.position().ok()?, varint::read(&mut self.0).ok()?),
            BUFFER => Entry::Buffer(self.position().ok()?, varint::read(&mut self.0).ok()?),
            RETURN => Entry::Return(self.position().ok()?, varint::read(&mut self.0).ok()?),
            SIGNAL => {
                let (at, ip) = (self.position().ok()?, varint::read(&mut self.0).ok()?);
                let number = u8::try_from(varint::read(&mut self.0).ok()?).ok();
                Entry::Signal(at, ip, number.filter(|number| (1..=SIGNAL_MAX).contains(number))?)
            }
            _ if code & !7 == RESUME => Entry::Resume {
                ticket: varint::read(&mut self.0).ok()?,
                is_shared: code & 4 != 0,
                wake: WAKES[usize::from(code & 3)],
            },
            _ => return None,
        })
    }
}

#[expect(clippy::copy_iterator, reason = "a copy is a bookmark, which the runtime keeps in a cell")]
impl Iterator for Entries<'_> {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let (&code, rest) = self.0.split_first()?;
        let mut ahead = Self(rest);
        let entry = ahead.fields(code)?;
        *self = ahead;
        Some(entry)
    }
}

/// Checks a schedule: every entry decodes, runs begin and end in turn, and positions never go back. Returns the offset
/// of the first entry that is wrong, if there is one. `passed` gets each entry with its offsets.
pub fn first_fault(bytes: &[u8], mut passed: impl FnMut(Entry, core::ops::Range<usize>)) -> Option<usize> {
    let mut entries = Entries::new(bytes);
    let (mut is_running, mut reached) = (false, Position::default());
    loop {
        let offset = bytes.len() - entries.remaining();
        let Some(entry) = entries.next() else { return (offset < bytes.len()).then_some(offset) };
        passed(entry, offset..bytes.len() - entries.remaining());
        let is_in_turn = match entry {
            Entry::Start { .. } => offset == 0,
            Entry::Resume { .. } => !core::mem::replace(&mut is_running, true),
            Entry::Wait(_) | Entry::Preempt(..) => core::mem::replace(&mut is_running, false),
            Entry::Signal(..) | Entry::Return(..) => is_running,
            Entry::Buffer(..) => is_running && matches!({ entries }.next(), None | Some(Entry::Preempt(..))),
            Entry::Mark(mark) => !is_running && mark.since < mark.time,
        };
        let at = entry.position().unwrap_or(reached);
        if !is_in_turn || at < reached || at.events < reached.events {
            return Some(offset);
        }
        reached = at;
    }
}

#[cfg(test)]
mod tests {
    use super::{ENTRY_BYTES_MAX, Entries, Entry, Position, Wake, first_fault};

    const fn at(anchors: u64, ticks: u64, events: u64) -> Position {
        Position { anchors, ticks, events }
    }

    const fn resume(ticket: u64) -> Entry {
        Entry::Resume { ticket, is_shared: false, wake: Wake::Woken }
    }

    fn encoded(entries: &[Entry]) -> Vec<u8> {
        let one = |entry: &Entry| {
            let mut bytes = [0; ENTRY_BYTES_MAX];
            let size = entry.encode(&mut bytes);
            bytes[..size].to_vec()
        };
        entries.iter().flat_map(one).collect()
    }

    #[test]
    fn entries_decode_to_what_was_encoded() {
        let entries = [
            Entry::Start { trigger: 2 },
            resume(0),
            Entry::Wait(at(0, 127, 128)),
            Entry::Resume { ticket: 1 << 40, is_shared: true, wake: Wake::Restarted },
            Entry::Preempt(at(1, 0, 128), 0x5555_5555_4000),
            Entry::Resume { ticket: u64::MAX, is_shared: false, wake: Wake::TimedOut },
            Entry::Return(at(1, 0, 128), 0x5555_5555_4000),
            Entry::Signal(at(u64::MAX, u64::MAX, u64::MAX), u64::MAX, 64),
        ];
        let bytes = encoded(&entries);
        assert_eq!(Entries::new(&bytes).collect::<Vec<_>>(), entries);
        assert_eq!(first_fault(&bytes, |_, _| ()), None);
        assert_eq!(first_fault(&bytes[..bytes.len() - 1], |_, _| ()), Some(bytes.len() - ENTRY_BYTES_MAX));
    }

    #[test]
    fn impossible_schedules_are_rejected() {
        let wait = |anchors, ticks, events| Entry::Wait(at(anchors, ticks, events));
        let wrong: [&[Entry]; 7] = [
            &[wait(0, 0, 0)],
            &[resume(0), resume(1)],
            &[resume(0), Entry::Start { trigger: 1 }],
            &[resume(0), Entry::Signal(at(0, 0, 0), 1, 65)],
            &[resume(0), wait(0, 0, 0), Entry::Signal(at(0, 0, 0), 1, 2)],
            &[resume(0), wait(1, 5, 0), resume(2), wait(1, 4, 0)],
            &[resume(0), wait(1, 5, 3), resume(2), wait(2, 0, 2)],
        ];
        for entries in wrong {
            let last = encoded(&entries[..entries.len() - 1]).len();
            assert_eq!(first_fault(&encoded(entries), |_, _| ()), Some(last), "{entries:?}");
        }
    }
}
