//! The header of a tape: little-endian words, and then the tape's name.

use crate::Malformed;
use core::fmt;

/// The bytes of a header. The records follow.
pub const BYTES: usize = 192;
/// The offset of the word with the number of bytes of records. The writer updates it after each record, so a kill
/// leaves no partial record.
pub const LENGTH_AT: usize = 8;
/// The offset of the word with a processor's number of events.
pub const EVENTS_AT: usize = 16;
/// The offset of the word with the [`Ending`].
pub const ENDING_AT: usize = 24;
/// The longest name; that of a deeply nested thread is cut.
pub const NAME_BYTES: usize = 64;
/// A tape's file is named by its id in 16 hexadecimal digits, and this.
pub const SUFFIX: &str = ".tape";

const MAGIC: u64 = u64::from_le_bytes(*b"RLVTAPE1");
const NAME_AT: usize = BYTES - NAME_BYTES;

/// Whose tape it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A process that links one of the libraries, or a child that it has forked.
    Process = 1,
    /// A thread.
    Thread = 2,
    /// An RPC processor.
    Processor = 3,
}

/// How a process or thread ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ending {
    /// It was killed, called `exec`, or outlived the recording.
    #[default]
    Unknown,
    /// It exited with this status. A thread that returns has the status 0.
    Exited(u8),
    /// It crashed with this signal.
    Crashed(u8),
}

impl Ending {
    /// As a word in a header or in the control block.
    pub fn to_word(self) -> u64 {
        match self {
            Self::Unknown => 0,
            Self::Exited(status) => 0x100 | u64::from(status),
            Self::Crashed(signal) => 0x200 | u64::from(signal),
        }
    }

    /// The inverse of [`Ending::to_word`].
    pub fn from_word(word: u64) -> Self {
        match word >> 8 {
            1 => Self::Exited(word as u8),
            2 => Self::Crashed(word as u8),
            _ => Self::Unknown,
        }
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => out.write_str("did not exit"),
            Self::Exited(status) => write!(out, "exited with {status}"),
            Self::Crashed(signal) => write!(out, "crashed with signal {signal}"),
        }
    }
}

/// Hashes by which a replay recognises a program that was started by `exec`: of the executable's file name, the
/// arguments, the environment, and the file of standard output. The last word has one byte for each argument, so that
/// commands which differ in a port or a temporary path still look similar. All are zero for a forked child.
pub type Identity = [u64; 5];

/// The header of a tape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Bytes of records.
    pub length: u64,
    /// For a processor, the events that it has completed.
    pub events: u64,
    /// For a process or thread, how it ended.
    pub ending: Ending,
    /// Whose tape it is.
    pub kind: Kind,
    /// The tape's id, which is the same in a replay.
    pub id: u64,
    /// The id of the part.
    pub part: u64,
    /// The id of the process's tape.
    pub process: u64,
    /// The id of the thread that created this thread or forked this process; 0 if there is none. This links the tapes
    /// in a tree.
    pub parent: u64,
    /// The number of the program among those that the part has started, in the order of their start.
    pub program: u64,
    /// For a process, its identity.
    pub identity: Identity,
    /// The name of the processor, or of the thread or the process's first thread, padded with zeros.
    pub name: [u8; NAME_BYTES],
}

impl Header {
    /// The header as it is stored in the file.
    pub fn to_bytes(&self) -> [u8; BYTES] {
        let own = [MAGIC, self.length, self.events, self.ending.to_word(), self.kind as u64];
        let words = own.into_iter().chain([self.id, self.part, self.process, self.parent, self.program]);
        let mut bytes = [0; BYTES];
        for (place, word) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(words.chain(self.identity)) {
            place.copy_from_slice(&word.to_le_bytes());
        }
        bytes[NAME_AT..].copy_from_slice(&self.name);
        bytes
    }

    /// Splits a file into its header and its records.
    ///
    /// # Errors
    /// [`Malformed`] if it is not a tape, or is shorter than its header says.
    pub fn parse(file: &[u8]) -> Result<(Self, &[u8]), Malformed> {
        let (bytes, rest) = file.split_first_chunk::<BYTES>().ok_or(Malformed)?;
        let word = |index: usize| u64::from_le_bytes(bytes.as_chunks().0[index]);
        let kind = [Kind::Process, Kind::Thread, Kind::Processor].into_iter().find(|&kind| kind as u64 == word(4));
        let header = Self {
            length: word(1),
            events: word(2),
            ending: Ending::from_word(word(3)),
            kind: kind.filter(|_| word(0) == MAGIC).ok_or(Malformed)?,
            id: word(5),
            part: word(6),
            process: word(7),
            parent: word(8),
            program: word(9),
            identity: [word(10), word(11), word(12), word(13), word(14)],
            name: *bytes.last_chunk().ok_or(Malformed)?,
        };
        Ok((header, rest.get(..header.length as usize).ok_or(Malformed)?))
    }

    /// The name as text.
    pub fn name(&self) -> &str {
        crate::control::text(&self.name)
    }
}
