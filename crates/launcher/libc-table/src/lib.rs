//! The exhaustive table of the synchronisation symbols that glibc and libstdc++ export, and how a recording treats
//! each.
//!
//! The preloaded library, `relive doctor`, the documentation and the tests must all agree with this table. The crate
//! has no dependencies, so that each of them can use it. The data is in [`GROUPS`], and [`Document`] generates the
//! documentation page.
#![no_std]
#![forbid(unsafe_code)]

mod document;
mod table;

pub use document::Document;
pub use table::{ADDED_IN, GROUPS};

/// What a recording does with calls of a symbol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Treatment {
    /// Intercepted and ordered.
    Ordered,
    /// Intercepted and rejected with a message, always or in the cases that the table names.
    Refused,
    /// Intercepted as a cancellation point. The interceptor does not record the result.
    Counted,
    /// Intercepted so that the runtime knows of the call. The call itself is not recorded.
    Seen,
    /// Not intercepted, because no other thread can observe the order of such calls.
    PassThrough,
    /// The order is observable, but this level does not record it, and `relive doctor` reports the symbol. It may still
    /// be intercepted to detect cancellations.
    Unordered,
}

impl Treatment {
    /// Every treatment, in the order of the documentation.
    pub const ALL: [Treatment; 6] = [
        Treatment::Ordered,
        Treatment::Refused,
        Treatment::Counted,
        Treatment::Seen,
        Treatment::PassThrough,
        Treatment::Unordered,
    ];

    /// The stable lower-case name.
    pub const fn name(self) -> &'static str {
        match self {
            Treatment::Ordered => "ordered",
            Treatment::Refused => "refused",
            Treatment::Counted => "counted",
            Treatment::Seen => "seen",
            Treatment::PassThrough => "pass-through",
            Treatment::Unordered => "unordered",
        }
    }

    /// Whether the preloaded library exports every symbol with this treatment.
    pub const fn is_defined_by_relive(self) -> bool {
        matches!(self, Treatment::Ordered | Treatment::Refused | Treatment::Counted | Treatment::Seen)
    }
}

/// The class of object on which a symbol operates. The names match `relive_order::Family`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// Mutexes, including `mtx_t`.
    Mutex,
    /// Condition variables.
    Condition,
    /// Reader-writer locks.
    RwLock,
    /// Semaphores.
    Semaphore,
    /// Barriers.
    Barrier,
    /// Spin locks.
    SpinLock,
    /// Once routines and C++ static guards.
    Once,
    /// Threads, processes, and the signals and cancellations sent to them.
    Thread,
    /// stdio streams.
    Stream,
    /// Other libc state.
    Libc,
}

impl Family {
    /// Every family.
    pub const ALL: [Family; 10] = [
        Family::Mutex,
        Family::Condition,
        Family::RwLock,
        Family::Semaphore,
        Family::Barrier,
        Family::SpinLock,
        Family::Once,
        Family::Thread,
        Family::Stream,
        Family::Libc,
    ];

    /// The stable lower-case name.
    pub const fn name(self) -> &'static str {
        match self {
            Family::Mutex => "mutex",
            Family::Condition => "condition",
            Family::RwLock => "rwlock",
            Family::Semaphore => "semaphore",
            Family::Barrier => "barrier",
            Family::SpinLock => "spinlock",
            Family::Once => "once",
            Family::Thread => "thread",
            Family::Stream => "stream",
            Family::Libc => "libc",
        }
    }
}

/// Symbols that get the same treatment for the same reason.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    /// How a recording treats the symbols.
    pub treatment: Treatment,
    /// The class of object on which they operate.
    pub family: Family,
    /// The reason for the treatment, in one line.
    pub why: &'static str,
    /// The symbol names, without versions.
    pub names: &'static [&'static str],
}

/// One entry of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Symbol {
    /// The symbol name, without a version.
    pub name: &'static str,
    /// How a recording treats the symbol.
    pub treatment: Treatment,
    /// The class of object on which it operates.
    pub family: Family,
    /// The reason for the treatment, in one line.
    pub why: &'static str,
}

const COUNT: usize = {
    let mut count = 0;
    let mut group = 0;
    while group < GROUPS.len() {
        count += GROUPS[group].names.len();
        group += 1;
    }
    count
};

/// Every symbol, in the order of [`GROUPS`].
pub static TABLE: [Symbol; COUNT] = {
    let first = &GROUPS[0];
    let mut table =
        [Symbol { name: first.names[0], treatment: first.treatment, family: first.family, why: first.why }; COUNT];
    let mut at = 0;
    let mut group = 0;
    while group < GROUPS.len() {
        let Group { treatment, family, why, names } = GROUPS[group];
        let mut name = 0;
        while name < names.len() {
            table[at] = Symbol { name: names[name], treatment, family, why };
            at += 1;
            name += 1;
        }
        group += 1;
    }
    table
};

/// Prefixes of names that must be in the table if a library exports them.
pub const REQUIRED_PREFIXES: [&str; 9] =
    ["pthread_", "__pthread_", "_pthread_", "sem_", "mtx_", "cnd_", "thrd_", "tss_", "__cxa_guard_"];

/// Returns the entry for `name`, which must not include a version.
pub fn find(name: &str) -> Option<&'static Symbol> {
    TABLE.iter().find(|symbol| symbol.name == name)
}

/// Whether a symbol with this name must be in the table.
pub fn must_be_known(name: &str) -> bool {
    name == "call_once" || REQUIRED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
