//! A logical thread, and what it waits for.

use relive_debuginfo::names::Frame;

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

impl LogicalThread {
    /// Stands for a part of the runtime that is at work, and may end any wait.
    pub fn driver() -> Self {
        Self { role: Role::Driver, wait: Wait::Running, ..Self::default() }
    }

    /// Stands for the threads that a reader has left out. They may do anything. `why` is a note for the user.
    pub(crate) fn unread(why: &str) -> Self {
        Self { name: why.to_owned(), role: Role::Unread, wait: Wait::Unknown(String::new()), ..Self::default() }
    }

    /// Stands for the tasks that a reader has left out. They run only if one of the known threads does.
    pub(crate) fn unread_tasks(why: &str) -> Self {
        Self { wait: Wait::in_call(String::new()), ..Self::unread(why) }
    }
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
    /// It stands for threads that could not be read, and its name says why.
    Unread,
}

/// What a logical thread waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// What the events of its native thread say.
    #[default]
    Native,
    /// Nothing.
    Running,
    /// Nothing, but it is ending its process.
    Exits,
    /// The expiry of a timer, at the latest. The text describes the wait, as in `sleeps`.
    Timed(String),
    /// Input, or something that the reader does not understand. The text describes the wait.
    Unknown(String),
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

impl Wait {
    /// A wait for other threads in the function `name`.
    pub(crate) fn in_call(name: String) -> Self {
        Self::Others { class: "call", description: format!("waits in {name}()"), name }
    }
}

/// A lock that a logical thread waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// Its type, such as `mutex`.
    pub class: &'static str,
    /// The name of its variable, or an expression and its address.
    pub name: String,
    /// Its state, if the runtime keeps no holders. The last writes to it then show them.
    pub state: Option<LockState>,
    /// Those who hold it, as far as they are known.
    pub holders: Vec<Holder>,
}

/// The memory whose history shows the holders of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockState {
    /// The word of a lock that only its holder can release.
    Owned(LockWord),
    /// The word of a lock that any thread may release.
    Unowned(LockWord),
    /// The readers of one of Go's `RWMutex`es, for which a writer waits.
    Readers {
        /// The address of a 32-bit number. A reader adds one and later subtracts it. The writer has made it negative.
        counter: u64,
        /// How many readers came before the writer, and have not left.
        count: u32,
        /// The address of the mutex among writers, which this writer has taken.
        writers: u64,
    },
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
    /// Whether the waiter depends on it.
    pub claim: Claim,
}

/// How a thread stands in the way of a lock's waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// It holds the lock, and no other thread can end the wait.
    Owns,
    /// It has taken the lock, but another thread may end the wait.
    Took,
    /// It waits to write-lock it, and will get it first.
    IsAhead,
    /// It is a thread of the parent process, and held the lock at the fork.
    HeldAtFork,
}

impl Holder {
    /// A holder that the runtime names.
    pub(crate) fn named(thread: String, claim: Claim) -> Self {
        Self { thread, stack: Vec::new(), claim }
    }
}
