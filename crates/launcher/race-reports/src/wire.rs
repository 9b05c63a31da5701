//! The wire format of race results: a sequence of 64-bit words, which the replayed process writes to memory that it
//! shares with the launcher. [`read`] decodes it to a [`crate::raw`] report.
//!
//! The writer has no `std` and must be fast. It appends records word by word and never goes back, so records are not
//! nested. A record is
//!
//! ```text
//! tag, number of words that follow, words …
//! ```
//!
//! and belongs to an earlier record. The memory starts zeroed and the tag is written last, so a tag of 0 marks the end
//! of the complete records, even if the process died in the middle of one. All words are little endian. An inapplicable
//! number is 0, and an inapplicable thread is [`NO_THREAD`].
//!
//! | tag | record | words | belongs to |
//! |---|---|---|---|
//! | 1 | `HEADER` | [`MAGIC`], [`VERSION`] | comes first, once |
//! | 2 | `MODULE` | start, end, bias, offset of its TLS block below the thread pointer (0: unknown); then one `TEXT`: the file. May cover only its code, see below | |
//! | 3 | `BUILD_ID` | length (at most [`BUILD_ID_MAX`]), then the bytes, eight to a word, first byte lowest | `MODULE` |
//! | 4 | `THREAD` | number, creator, stack start, stack end, thread pointer (`pthread_self()`); then a `TEXT`: its name; optionally a second: its label; optionally a `STACK`: its creation | |
//! | 5 | `RACE` | address, bytes, kind, certainty, count; then exactly two `ACCESS` | |
//! | 6 | `ACCESS` | thread, event, count since event, kind, address, size, value known (0 or 1), value, setting; then its `STACK` | `RACE` |
//! | 7 | `LOCK` | address, shared (0 or 1); optionally a `STACK`: where it was taken | `ACCESS` |
//! | 8 | `SYNC` | side (0 before the access, 1 after it), event, object; then a `TEXT`: the operation | `ACCESS` |
//! | 9 | `BLOCK` | start, size; optionally an `ORIGIN` for its allocation, then one for its release | `RACE`, anywhere in it |
//! | 10 | `ORIGIN` | thread; optionally a `STACK` | `BLOCK`, `COMPLETION` |
//! | 11 | `STACK` | addresses, innermost first | `THREAD`, `ACCESS`, `LOCK`, `ORIGIN` |
//! | 12 | `SLOTS` | for each frame, the stack slot of its return address (the next address in the `STACK`); at most one for each frame | the same, after its `STACK` |
//! | 13 | `TEXT` | length, then the bytes as in `BUILD_ID`; invalid UTF-8 is replaced | `MODULE`, `THREAD`, `SYNC`, `UNOBSERVED`, `DIVERGED` |
//! | 14 | `UNOBSERVED` | count; then a `TEXT` | |
//! | 15 | `DIVERGED` | thread, event; then a `TEXT` | at most once |
//! | 16 | `END` | none | comes last |
//! | 17 | `SNAPSHOT` | rip, rsp, rbp, rbx, r12, r13, r14, r15, then at most [`STACK_WORDS_MAX`] stack words from rsp upwards | the same as a `STACK`, which it replaces |
//! | 18 | `CONTENT` | length (at most 64), then the bytes as in `BUILD_ID`: the first contiguous racing bytes as the access read or wrote them, if it is too long for a value | `ACCESS`, at most once |
//! | 19 | `MORE` | number of an earlier `RACE`, from 0; a cache line (address / 64); the mask of its bytes on which the same two instructions race | |
//! | 20 | `SYNCHRONISES` | the address of an instruction that has created an edge through a synchronisation variable | |
//! | 21 | `HARMLESS` | a cache line; the mask of its bytes that an access without effect has touched | |
//! | 22 | `COMPLETION` | number of an earlier `RACE` on a pending buffer; then an `ORIGIN`: the call that completes the buffer | |
//!
//! Race kinds: 0 data, 1 with free, 2 use after free, 3 foreign unlock, 4 destroyed while locked, 5 pending buffer.
//! Certainty: 0 certain, 1 after the first, 2 possible atomic. Access kinds: 0 read, 1 write, 2 atomic read, 3 atomic
//! write, 4 free, 5 use of a synchronisation object, 6 lock, 7 unlock, 8 destroy, 9 send, 10 receive. Setting: 0
//! ordinary, 1 constructor, 2 exit, 256 + n the handler of signal n.
//!
//! A writer that can't unwind writes `SNAPSHOT`s. One that knows only code mappings writes those as `MODULE`s, possibly
//! repeated, with the start address minus the file offset as the bias. [`crate::locate`] turns them into stacks and
//! whole modules. For an access, rip is the instruction. In other snapshots, and if relive's library made the access
//! for the program, rip is in that library, whose frames are dropped.
//!
//! "Belongs to" means the last record of that kind; only its other dependent records may come in between. [`read`]
//! rejects anything else with an error that names the word. Results without `END` are what a process wrote before it
//! died; a race without its second access is then dropped.
//!
//! [`NO_THREAD`]: crate::raw::NO_THREAD

mod reader;
#[cfg(test)]
mod tests;

pub use reader::read;
pub use relive_trace::races::result_file::{MAGIC, STACK_WORDS_MAX, VERSION};

/// Maximum length of a `CONTENT` in bytes.
pub const CONTENT_MAX: u64 = 64;
/// Maximum length of a build id in bytes.
pub const BUILD_ID_MAX: u64 = 64;

/// The tags of records.
pub mod tag {
    pub use relive_trace::races::result_file::tag::*;

    macro_rules! tags {
        ($($name:ident, $fixed:expr;)*) => {
            /// The name of a tag.
            pub const fn name(tag: u64) -> Option<&'static str> {
                match tag { $($name => Some(stringify!($name)),)* _ => None }
            }

            /// The number of words in a record with this tag, if it is fixed.
            pub(super) const fn words(tag: u64) -> Option<usize> {
                match tag { $($name => $fixed,)* _ => None }
            }
        };
    }
    tags! {
        HEADER, Some(2);
        MODULE, Some(4);
        BUILD_ID, None;
        THREAD, Some(5);
        RACE, Some(5);
        ACCESS, Some(9);
        LOCK, Some(2);
        SYNC, Some(3);
        BLOCK, Some(2);
        ORIGIN, Some(1);
        STACK, None;
        SLOTS, None;
        TEXT, None;
        UNOBSERVED, Some(1);
        DIVERGED, Some(2);
        END, Some(0);
        SNAPSHOT, None;
        CONTENT, None;
        MORE, Some(3);
        SYNCHRONISES, Some(1);
        HARMLESS, Some(2);
        COMPLETION, Some(1);
    }
}

/// Why race results can't be decoded: the writer has a bug, or something else overwrote the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid race results at word {at}: {problem}")]
pub struct WireError {
    /// Index of the record's first word.
    pub at: usize,
    /// What is wrong with it.
    pub problem: Problem,
}

/// What is wrong with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The first record is not a valid header.
    #[error("the header is missing")]
    NotFindings,
    /// The header has another version.
    #[error("found version {0}, expected {VERSION}")]
    Version(u64),
    /// The tag is unknown.
    #[error("unknown tag {0}")]
    UnknownTag(u64),
    /// The record extends past the end of the input.
    #[error("{} of {words} words is truncated", tag::name(*tag).unwrap_or("a record"))]
    Cut {
        /// Its tag.
        tag: u64,
        /// How many words it claims.
        words: u64,
    },
    /// The record has the wrong length for its tag.
    #[error("{} can't have {words} words", tag::name(*tag).unwrap_or("a record"))]
    Length {
        /// Its tag.
        tag: u64,
        /// How many words it has.
        words: u64,
    },
    /// A record with this tag is not allowed at this position.
    #[error("{} is not allowed here", tag::name(*.0).unwrap_or("a record"))]
    Misplaced(u64),
    /// A field has an invalid value.
    #[error("{what} can't be {value}")]
    Value {
        /// The field's description.
        what: &'static str,
        /// Its value.
        value: u64,
    },
    /// A race has this number of accesses instead of two.
    #[error("a race has {0} accesses instead of 2")]
    Accesses(usize),
}
