//! A logical thread, and what it waits for.

use relive_findings::names::Frame;

/// A thread, a goroutine or a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogicalThread {
    /// Such as `goroutine 7`, `task 3` or `thread 0.1`.
    pub name: String,
    /// The name of the native thread that it is, if it is one, such as `thread 0.1`.
    pub native: Option<String>,
    /// Its frames, innermost first, with those of the runtime.
    pub stack: Vec<Frame>,
    /// The frames of the statement that has created it.
    pub origin: Vec<Frame>,
    /// What it is for.
    pub role: Role,
    /// What it waits for.
    pub wait: Wait,
}

/// What a logical thread is for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It may run the user's code.
    #[default]
    Program,
    /// It belongs to the runtime or to a test harness, and ends no wait of the program.
    Housekeeping,
    /// It belongs to the runtime, and may end any wait when a timer expires or input arrives. Reports leave it out.
    Driver,
}

/// What a logical thread waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// What the events of its native thread say.
    #[default]
    Native,
    /// Nothing.
    Running,
    /// A timer or input. The text says which, as in `sleeps`.
    Outside(String),
    /// An action of any other logical thread.
    Others {
        /// The type of the object, such as `channel`.
        class: &'static str,
        /// Its name or address. It may be empty.
        name: String,
        /// Such as `waits to receive from channel 0xc000`.
        description: String,
    },
    /// The release of a lock.
    Lock(Lock),
}

/// A lock that a logical thread waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// Its type, such as `mutex`.
    pub class: &'static str,
    /// The name of its variable, or an expression and its address.
    pub name: String,
    /// Its state, if the runtime keeps no holder. The last write that has locked it then shows the holder.
    pub word: Option<LockWord>,
    /// Who holds it, if that is known.
    pub holder: Option<Holder>,
    /// Programs also wait for such a lock while they hold it, until another thread releases it.
    pub may_be_signal: bool,
}

/// The memory that says whether a lock is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockWord {
    /// Its address.
    pub address: u64,
    /// Its size, up to four bytes.
    pub size: u64,
    /// The bits that matter.
    pub(crate) mask: u32,
    /// The lock is a semaphore, which is held while those bits are zero.
    pub(crate) is_inverted: bool,
}

impl LockWord {
    /// Whether the lock is held if the word has these bytes.
    pub fn is_held(&self, bytes: &[u8]) -> bool {
        let value = bytes.iter().rfold(0, |value, &byte| value << 8 | u32::from(byte));
        (value & self.mask == 0) == self.is_inverted
    }
}

/// The holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The name of its logical thread.
    pub thread: String,
    /// Where it took the lock. Empty if that is unknown.
    pub stack: Vec<Frame>,
}
