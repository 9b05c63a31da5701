//! A snapshot of a process at the syscall level: its memory, its registers, and what the kernel would keep for it.
//!
//! The *description* is a list of items, which say where the stored pages belong. It holds nothing of relive's own memory,
//! so a later version can restore it. `docs/trace-format.md` lists the codes.

mod codec;

use crate::schedule::Mark;
use codec::fields;
pub use codec::{Items, first_fault};

/// The start of the file into which a process writes a snapshot. The pages follow, and then the description. Only the
/// launcher that has asked for such a file reads it, and copies it into a trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The index of the process image.
    pub image: u32,
    /// Where the snapshot was taken.
    pub mark: Mark,
    /// The offset of the description, which takes the rest of the file; 0 until that is complete.
    pub description: u64,
    /// The result of [`Self::checksum_with`]; 0 until the file is complete.
    pub checksum: u64,
}

impl Head {
    /// The offset of the first page.
    pub const ROOM: u64 = 4096;

    /// The bytes in the file.
    pub fn to_words(self) -> [[u8; 8]; 6] {
        let Self { image, mark, description, checksum } = self;
        [image.into(), mark.since, mark.time, mark.clock, description, checksum].map(u64::to_le_bytes)
    }

    /// The inverse of [`Self::to_words`].
    pub fn from_words(words: [[u8; 8]; 6]) -> Self {
        let [image, since, time, clock, description, checksum] = words.map(u64::from_le_bytes);
        Self { image: image as u32, mark: Mark { since, time, clock }, description, checksum }
    }

    /// The checksum of the other fields, the pages and the description. `read_at` fills a buffer from an offset as far as
    /// the file goes, and returns that length. The length of `buffer` is a multiple of the page size.
    ///
    /// This is the round of XXH64, because the runtime has no library for hashes.
    pub fn checksum_with(self, buffer: &mut [u8], read_at: &dyn Fn(&mut [u8], u64) -> Option<usize>) -> Option<u64> {
        let mix = |sum: u64, word: u64| {
            sum.wrapping_add(word.wrapping_mul(0xC2B2_AE3D_27D4_EB4F))
                .rotate_left(31)
                .wrapping_mul(0x9E37_79B1_85EB_CA87)
        };
        let mut lanes = [self.image.into(), self.mark.since, self.mark.time, self.mark.clock];
        let mut offset = Self::ROOM;
        while let length @ 1.. = read_at(buffer, offset)? {
            buffer[length..].fill(0);
            for stripe in buffer[..length.next_multiple_of(32)].as_chunks::<32>().0 {
                for (lane, word) in lanes.iter_mut().zip(stripe.as_chunks().0) {
                    *lane = mix(*lane, u64::from_le_bytes(*word));
                }
            }
            offset += length as u64;
        }
        Some(lanes.into_iter().fold(mix(self.description, offset), mix))
    }
}

fields! {
    /// What the threads of a process have in common.
    Process {
        /// The recorded id of its parent, or 0 if that is the launcher.
        parent_pid: u32,
        /// The address of its auxiliary vector.
        auxv: u64,
        /// The lowest, the highest and the present value of its break.
        end_of_data: [u64; 3],
        /// Its soft `RLIMIT_STACK`.
        stack_limit: u64,
        /// Whether it has asked for shared, writable memory.
        shares_memory: bool,
    }

    /// Where a thread is in its stream and its schedule.
    Progress {
        /// Its index in the trace.
        index: u32,
        /// The number of its events so far.
        events: u64,
        /// The timestamp of the last one.
        clock: u64,
        /// Their check hash.
        hash: u32,
        /// See [`Position`](crate::schedule::Position).
        anchors: u64,
        /// See there.
        ticks: u64,
        /// The offset of its next record.
        stream_offset: u64,
        /// The event number from which that record's steps count.
        stored: u64,
        /// The offset of the next entry of its schedule.
        schedule_offset: u64,
        /// The number that its next child gets.
        children: u32,
        /// Whether it has created a thread or a process.
        has_children: bool,
        /// Whether it was created as a thread.
        is_created: bool,
        /// Whether it waits in the system call at its instruction pointer. Otherwise it was preempted there.
        is_in_call: bool,
        /// The sizes that this call has read from memory, where the kernel may since have stored others.
        call_sizes: [u64; 8],
    }

    /// What the kernel would keep for a thread.
    Task {
        /// Its recorded id.
        tid: u32,
        /// Its name, padded with zeros.
        name: [u8; 16],
        /// The general registers, in the order of their encodings.
        general: [u64; 16],
        /// `rflags`
        flags: u64,
        /// `rip`
        ip: u64,
        /// The base of `fs`.
        thread_pointer: u64,
        /// The argument of `set_tid_address`.
        exit_word: u64,
        /// The argument of `set_robust_list`.
        robust_list: u64,
        /// The signals that it blocks.
        mask: u64,
        /// The mask of the call that a signal has just interrupted, such as `sigsuspend`.
        waiting_mask: Option<u64>,
        /// The signal that its last `tgkill` has sent to itself, or 0.
        raised: u32,
        /// Its alternate signal stack, as a `stack_t`.
        signal_stack: [u64; 3],
    }

    /// Whole pages of the address space.
    Span {
        /// The first address.
        start: u64,
        /// The address after the last.
        end: u64,
    }
}

impl Span {
    /// The addresses.
    pub fn range(self) -> core::ops::Range<usize> {
        self.start as usize..self.end as usize
    }

    /// Their number.
    pub fn bytes(self) -> usize {
        self.range().len()
    }
}

impl From<core::ops::Range<usize>> for Span {
    fn from(range: core::ops::Range<usize>) -> Self {
        Self { start: range.start as u64, end: range.end as u64 }
    }
}

/// What a mapping holds where the snapshot has no pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backing<'a> {
    /// Zeros.
    Zeros,
    /// Zeros, and the mapping grows downwards.
    Stack,
    /// What the starter maps there: a part of the program or of its dynamic loader.
    Start,
    /// The program or library with this size and modification time, and this path.
    Binary([u64; 3], &'a [u8]),
    /// The saved copy of another file, with this key, size and modification time.
    Saved([u64; 4]),
    /// The shared memory with this key and inode, and the offset at which its stored contents end.
    Shared([u64; 2], u64),
}

/// A mapping of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mapping<'a> {
    /// Its addresses.
    pub span: Span,
    /// Its `PROT_` bits.
    pub protection: u8,
    /// Its offset in the file.
    pub offset: u64,
    /// The file.
    pub backing: Backing<'a>,
}

/// One item of a description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "this crate has no allocator in the recorded process")]
pub enum Item<'a> {
    /// The first item.
    Process(Process),
    /// A thread, with its vector registers as a signal frame has them. The first one starts the process.
    Thread(Progress, Task, &'a [u8]),
    /// A seccomp filter of the previous thread. The oldest comes first.
    Filter(&'a [u8]),
    /// A signal, and its action as the kernel's `struct sigaction`.
    Action(u8, [u64; 4]),
    /// A descriptor, and which of the session's outputs it is: 1 or 2.
    Output(u32, u8),
    /// An attached System V segment.
    Attachment(Span),
    /// A semaphore set on which the process has used `SEM_UNDO`.
    UndoSet(u32),
    /// A mapping.
    Mapping(Mapping<'a>),
    /// Pages of the previous mapping, and the offset of their contents in the process's inputs file.
    Pages(Span, u64),
    /// An advice of `madvise` that is in force for these pages.
    Advice(Span, u8),
    /// The entries of `opened.list` for the image, or for the one that it was forked from.
    Opened(&'a [u8]),
    /// The path of the first of those files, which the starter runs.
    Program(&'a [u8]),
    /// The arguments with which the image was started, each ended by a zero.
    Arguments(&'a [u8]),
    /// A bit for each allocated protection key.
    Keys(u32),
    /// A mapping, its `PROT_` bits and its protection key.
    Key(Span, u8, u8),
    /// Pages on which the process has called `mseal`.
    Sealed(Span),
}
