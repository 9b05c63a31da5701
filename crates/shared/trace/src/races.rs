//! The files that the race detector and the launcher exchange in the session's races folder: their names and record
//! formats.
//!
//! These are files, not part of the control block, because they must outlive the processes.

pub mod queries;
pub mod result_file;

use core::ffi::CStr;

/// Name prefix of the detection pass's results. Each process image writes `found-N`.
pub const FOUND: &str = "found";
/// Name of an empty file that exists once a detection pass has found racing bytes.
pub const HAS_RACES: &str = "has-races";
/// Name of the file that lists what the identification pass must watch.
pub const WATCH: &str = "watch";
/// Name prefix of the identification pass's results. Each process image writes `told-N`, which `relive-race-reports` reads.
pub const RESULTS: &str = "told";
/// Name prefix of the lists of instructions that accessed racing bytes or synchronisation variables in the
/// identification pass. Each process image writes `learnt-N`.
///
/// A record is [`word::ORDERED_ACCESS`], [`word::ON_ATOMIC_VARIABLE`] or [`word::RACED`], the file's
/// [`crate::accesses::key`], and the instruction's offset. The first record for a file is preceded by its path, in
/// [`word::FILE_PATH`] records.
pub const ORDERED_ACCESS: &str = "learnt";

/// Stands for the address of the lock of OpenMP's critical section without a name. No object is in the first page.
pub const OPENMP_CRITICAL: u64 = 0x801;
/// Stands for the address of the lock under which libgomp updates what has no atomic instruction.
pub const OPENMP_ATOMIC: u64 = 0x803;
/// Stands for the address of the dynamic loader's lock.
pub const LOADER_LOCK: u64 = 0x805;
/// Stands for the objects whose use is unknown, because it began before a snapshot.
pub const ANY_OBJECT: u64 = 0x807;
/// Each of these bytes stands for one file descriptor, from 0 on: a use reads it, and `close` writes it. The kernel maps
/// nothing there.
pub const DESCRIPTORS: core::ops::Range<u64> = 0x1000..0x1_0000;

/// Functions of libc whose accesses to the caller's memory the detector does not see.
pub const UNOBSERVED_FUNCTIONS: &[&CStr] = &[
    c"strtok",
    c"strxfrm",
    c"wcsxfrm",
    c"wcscoll",
    c"wcstok",
    c"wcstol",
    c"wcstoul",
    c"wcstoll",
    c"wcstoull",
    c"wcstod",
    c"wcsftime",
    c"strptime",
    c"mbstowcs",
    c"mbsrtowcs",
    c"mbsnrtowcs",
    c"mbrtowc",
    c"mbtowc",
    c"mbrlen",
    c"wcstombs",
    c"wcsrtombs",
    c"wcsnrtombs",
    c"wcrtomb",
    c"wctomb",
    c"iconv",
    c"swprintf",
    c"vswprintf",
    c"swscanf",
    c"vswscanf",
    c"strfmon",
    c"getsubopt",
    c"regcomp",
    c"regexec",
    c"glob",
    c"wordexp",
    c"hsearch_r",
    c"lsearch",
    c"lfind",
];

/// Record tags of the [`FOUND`] and [`WATCH`] files. A record has three words: the tag, a cache line (an address
/// divided by 64) and a mask of bytes in that line. Some tags give the last two words other meanings.
pub mod word {
    /// Number of words in a record.
    pub const COUNT: usize = 3;
    /// These bytes race.
    pub const RACING: u64 = 0;
    /// These bytes are a synchronisation variable, or its part in this line: a locked instruction accessed them.
    /// Adjacent variables have separate records.
    pub const VARIABLE: u64 = 1;
    /// Something was not observed. The words are one of [`not_translated`] and a count.
    pub const NATIVE: u64 = 2;
    /// An instruction was not observed. The words are iced's number of its mnemonic and its execution count.
    pub const UNKNOWN: u64 = 3;

    /// Count each thread's hits of the instruction whose address is the second word. At most two such records exist.
    pub const COUNTED: u64 = 4;

    /// Treat what an instruction accesses as a synchronisation variable. The second word is the instruction's address.
    pub const DECLARED_ATOMIC: u64 = 9;
    /// The process image whose index is the second word has started. It was observed to its end only if [`ENDED`]
    /// follows.
    pub const BEGUN: u64 = 10;
    /// The process image with this index has reported all its accesses, and is about to exit or exec.
    pub const ENDED: u64 = 11;

    /// An instruction accesses racing bytes or a synchronisation variable.
    pub const ORDERED_ACCESS: u64 = 12;

    /// Like [`ORDERED_ACCESS`], if an atomic read-modify-write has touched the bytes, and so has more than one thread.
    pub const ON_ATOMIC_VARIABLE: u64 = 28;

    /// An instruction races, but would not if the instructions of other records were ordered.
    pub const RACED: u64 = 17;

    /// The second word is a file key, and the third holds the next eight bytes of that file's path, padded with zeros
    /// at the end.
    pub const FILE_PATH: u64 = 16;

    /// A thread read these bytes and never synchronised afterwards.
    pub const OPEN: u64 = 13;

    /// These bytes are a futex word at which threads waited or were woken. They are treated like [`VARIABLE`].
    pub const WAITED: u64 = 14;

    /// Misspeculation: the line may race, but a thread's reads of it were not logged individually. Line 0 means that
    /// unobserved segments had a concurrent segment.
    pub const MISSPECULATED: u64 = 15;

    /// The process read these bytes of process-shared memory.
    pub const SHARED_READ: u64 = 18;
    /// The process wrote these bytes of process-shared memory.
    pub const SHARED_WRITTEN: u64 = 19;

    /// This is the first byte of a mutex that is misused.
    pub const MISUSED: u64 = 20;
    /// The atomic instruction whose address is the second word is relaxed, and creates no edge.
    pub const RELAXED: u64 = 21;
    /// The pass applies the edges of atomic instructions as they run, and the launcher answers [queries](super::queries).
    /// The second word is 1 if an instruction whose source is unusable is taken to order.
    pub const FOLLOW_ATOMICS: u64 = 22;
    /// Two chunks of an OpenMP loop that one thread has run conflict on these bytes.
    pub const CHUNKS_CONFLICT: u64 = 23;
    /// This line has raced in a detection pass with fewer edges. If there are such records, no other line can race.
    pub const SUSPECT: u64 = 24;
    /// When a thread has raced on this line. The launcher passes these records on without reading them.
    pub const PERIODS: u64 = 25;

    /// The process image whose index is the second word is not analysed. The third word is one of [`unseen`].
    pub const UNSEEN: u64 = 26;

    /// The process image whose index is the second word has a writable shared mapping of the file that the third identifies.
    pub const SHARES: u64 = 27;

    /// The detection pass over a recording of the atomics level may speculate, as it does at the other levels.
    pub const SPECULATE: u64 = 28;

    /// Why the synchronisation of a process at the syscall level is unknown.
    pub mod unseen {
        /// It is linked statically, and its symbols do not show libc.
        pub const LIBC: u64 = 0;
        /// It is a Go program.
        pub const GO: u64 = 1;
        /// It begins at a snapshot, perhaps inside the constructs of OpenMP.
        pub const SNAPSHOT: u64 = 2;
    }

    /// Why something was not observed.
    pub mod not_translated {
        /// A range of code that can't be translated ran natively.
        pub const CODE_RANGE: u64 = 0;
        /// A thread was found running outside the translator.
        pub const THREAD: u64 = 1;
        /// A whole process ran natively.
        pub const PROCESS: u64 = 2;
        /// Not all accesses of a call to a libc function could be determined.
        pub const UNCLEAR: u64 = 3;
        /// A function of libc did not return to its caller, or was interrupted by another one.
        pub const LEFT: u64 = 4;
        /// The launcher did not answer a query.
        pub const UNANSWERED: u64 = 5;
        /// An unknown entry point of OpenMP's runtime was called.
        pub const OPENMP: u64 = 6;
        /// Bytes of synchronisation variables were loaded by instructions that may be plain or atomic.
        pub const UNKNOWN_LOADS: u64 = 7;
        /// A thread ran further chunks of an OpenMP loop, which were not compared with its earlier ones.
        pub const CHUNKS: u64 = 8;
        /// This value plus an index into [`UNOBSERVED_FUNCTIONS`](super::super::UNOBSERVED_FUNCTIONS): that function
        /// was called.
        pub const FUNCTIONS: u64 = 16;
    }
}
