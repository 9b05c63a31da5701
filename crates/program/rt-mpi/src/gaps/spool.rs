//! Passes payloads between the replaying ranks of a job, through the files of [`relive_trace::mpi::spool`].
//!
//! A sender appends to one file for each receiver. The receiver looks for an entry with the hash that it needs, notes
//! those that it passes, and gives the disk space of the others back. A sender that is far ahead of a receiver waits.
//! Files also work between hosts that share a folder.

use super::Gap;
use super::place::Place;
use crate::call::Call;
use crate::divergence;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicU32, AtomicUsize};
use relive_rt::state::{self, control, thread};
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::constants::open::O_CREAT;
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;
use relive_trace::control::rank::Spool;
use relive_trace::mpi::spool::{BELLS, ENDED, FIRST_ENTRY, INBOX};

/// An entry starts with the recorded hash and the length of its payload.
const HEAD_BYTES: u64 = 16;
/// How far a sender may be ahead of what a receiver has seen.
const BACKLOG_BYTES: u64 = 8 << 20;
/// A receiver tells the sender, and frees space, whenever it has got this much further.
const SWEEP_BYTES: u64 = 1 << 20;
/// How often a rank that waits for the spool looks again. A bell does not ring on another host.
const POLL_MS: u32 = 5;

fn shared() -> &'static Spool {
    &control::control_block().rank.spool
}

fn own_rank() -> u32 {
    control::control_block().rank.number.load(Relaxed)
}

/// Whether the other ranks are being replayed too.
#[inline]
pub(super) fn is_open() -> bool {
    shared().folder[0].load(Relaxed) != 0
}

fn path(name: fmt::Arguments<'_>) -> Vec<u8> {
    let folder = shared().folder.iter().map(|byte| byte.load(Relaxed)).take_while(|&byte| byte != 0);
    folder.chain(format!("/{name}\0").into_bytes()).collect()
}

/// An open file. None stays open, because the replayed program may close any descriptor. An error is a negated `errno`.
pub(super) struct File(u32);

impl File {
    pub(super) fn open(path: &[u8], flags: u32) -> Result<Self, isize> {
        let opened = syscall::open(path, flags);
        u32::try_from(opened).map(Self).map_err(|_| opened)
    }

    /// Returns whether the file has all these bytes.
    pub(super) fn read(&self, mut into: &mut [u8], mut offset: u64) -> bool {
        while !into.is_empty() {
            match syscall::read_at(self.0, into, offset) {
                neg_errno::EINTR => {}
                read @ 1.. => (into, offset) = (&mut into[read as usize..], offset + read as u64),
                _ => return false,
            }
        }
        true
    }

    pub(super) fn write(&self, mut bytes: &[u8], mut offset: u64) -> Result<(), isize> {
        while !bytes.is_empty() {
            // SAFETY: the slice is readable.
            match unsafe { syscall::write_at(self.0, bytes.as_ptr().expose_provenance(), bytes.len(), offset) } {
                neg_errno::EINTR => {}
                written @ 1.. => (bytes, offset) = (&bytes[written as usize..], offset + written as u64),
                error => return Err(error),
            }
        }
        Ok(())
    }

    /// # Safety
    /// The place must be memory that may be overwritten.
    pub(super) unsafe fn read_payload(&self, place: &Place, mut offset: u64) -> bool {
        let read = |chunk: &mut [u8]| {
            offset += chunk.len() as u64;
            self.read(chunk, offset - chunk.len() as u64)
        };
        // SAFETY: guaranteed by the caller.
        unsafe { place.fill(read) }
    }

    /// # Safety
    /// The place must be readable.
    pub(super) unsafe fn write_payload(&self, place: &Place, mut offset: u64) -> Result<(), isize> {
        let mut result = Ok(());
        let write = |chunk: &[u8]| {
            result = result.and_then(|()| self.write(chunk, offset));
            offset += chunk.len() as u64;
        };
        // SAFETY: guaranteed by the caller.
        unsafe { place.each_chunk(write) };
        result
    }

    fn word(&self, offset: u64) -> Option<u64> {
        let mut word = [0; size_of::<u64>()];
        self.read(&mut word, offset).then(|| u64::from_le_bytes(word))
    }
}

impl Drop for File {
    fn drop(&mut self) {
        syscall::close(self.0);
    }
}

#[cold]
pub(super) fn failed(call: &Call<'_>, what: &str, error: isize) -> ! {
    divergence::impossible(call.pc, format_args!("{what}: error {}; check the free space", -error))
}

/// The futex on which the threads of `rank` wait for the spool.
fn bell(call: &Call<'_>, rank: u32) -> &'static AtomicU32 {
    static START: AtomicUsize = AtomicUsize::new(0);
    let size = control::control_block().rank.size.load(Relaxed) as usize;
    if START.load(Acquire) == 0 {
        let mapped = File::open(&path(format_args!("{BELLS}")), syscall::O_RDWR).and_then(|file| {
            let address = syscall::mmap(size * size_of::<u32>(), syscall::MAP_SHARED, file.0.cast_signed(), 0);
            usize::try_from(address).map_err(|_| address)
        });
        // If two threads get here, either mapping serves.
        START.store(mapped.unwrap_or_else(|error| failed(call, "open the spool", error)), Release);
    }
    // SAFETY: the launcher has given the file a word for each rank, and it stays mapped.
    let bells = unsafe { core::slice::from_raw_parts(START.load(Acquire) as *const AtomicU32, size) };
    bells.get(rank as usize).unwrap_or_else(|| super::damaged(call))
}

fn ring(call: &Call<'_>, rank: u32) {
    let bell = bell(call, rank);
    bell.fetch_add(1, AcqRel);
    syscall::futex_wake(bell, i32::MAX as u32);
}

/// Repeats `attempt`, which learns whether the thread has waited, until it succeeds. `waiters` counts the thread
/// meanwhile.
fn wait_until(call: &Call<'_>, waiters: &AtomicU32, mut attempt: impl FnMut(bool) -> bool) {
    let bell = bell(call, own_rank());
    let mut seen = bell.load(Acquire);
    if attempt(false) {
        return;
    }
    waiters.fetch_add(1, AcqRel);
    loop {
        let has_timed_out = syscall::futex_wait(bell, seen, Some(POLL_MS)) == neg_errno::ETIMEDOUT;
        // The watchdog knows nothing of other ranks, and counts this as progress.
        thread::current().replay.slot().calls.fetch_add(1, Relaxed);
        if has_timed_out {
            state::log::exit_if_orphaned();
        }
        seen = bell.load(Acquire);
        if attempt(has_timed_out) {
            break;
        }
    }
    shared().finished_waits.fetch_add(1, AcqRel);
    waiters.fetch_sub(1, AcqRel);
}

/// The sending end of one file.
struct Outbox {
    end: u64,
    /// The sender looks at the receiver's position once the file ends beyond this.
    allowed: u64,
    is_wanted: bool,
}

static OUTBOXES: Lock<BTreeMap<u32, Outbox>> = Lock::new(BTreeMap::new());

/// Appends a payload for `receiver`, if that rank has gaps.
///
/// # Safety
/// The place must be readable.
pub(super) unsafe fn send(call: &Call<'_>, receiver: u32, hash: u64, place: &Place) {
    let mut outboxes = OUTBOXES.lock();
    let fresh = Outbox { end: FIRST_ENTRY, allowed: BACKLOG_BYTES, is_wanted: true };
    let outbox = outboxes.entry(receiver).or_insert(fresh);
    if !outbox.is_wanted {
        return;
    }
    let path = path(format_args!("{INBOX}{receiver}/{}", own_rank()));
    let appended = File::open(&path, syscall::O_RDWR | O_CREAT).and_then(|file| {
        file.write([hash, place.bytes() as u64].map(u64::to_le_bytes).as_flattened(), outbox.end)?;
        // SAFETY: guaranteed by the caller.
        unsafe { file.write_payload(place, outbox.end + HEAD_BYTES) }
    });
    match appended {
        Ok(()) => outbox.end += HEAD_BYTES + place.bytes() as u64,
        Err(neg_errno::ENOENT) => return outbox.is_wanted = false,
        Err(error) => failed(call, "write to the spool", error),
    }
    let (end, is_ahead) = (outbox.end, outbox.end > outbox.allowed && receiver != own_rank());
    drop(outboxes);
    ring(call, receiver);
    if is_ahead {
        let allowed = wait_for_receiver(call, &path, end);
        OUTBOXES.lock().entry(receiver).and_modify(|outbox| outbox.allowed = allowed);
    }
}

/// Waits until the receiver is near the `end` of its file, or until no rank can go on otherwise. Returns the new limit.
fn wait_for_receiver(call: &Call<'_>, path: &[u8], end: u64) -> u64 {
    let (releases, mut allowed) = (shared().releases.load(Acquire), 0);
    wait_until(call, &shared().senders_waiting, |_| {
        let seen = File::open(path, syscall::O_RDONLY).ok().and_then(|file| file.word(0)).unwrap_or(0);
        allowed = if shared().releases.load(Acquire) == releases { seen } else { end } + BACKLOG_BYTES;
        allowed >= end
    });
    allowed
}

/// The receiving end of one file.
#[derive(Default)]
struct Inbox {
    /// The offset of the first entry that it has not seen.
    next: u64,
    /// The entries that it has passed: their ends by their offsets, and their offsets by their hashes.
    passed: BTreeMap<u64, u64>,
    by_hash: alloc::collections::BTreeSet<(u64, u64)>,
    /// Since the last sweep: the lowest offset of an entry that was taken, and the bytes that were seen or taken.
    lowest_taken: Option<u64>,
    unswept: u64,
}

static INBOXES: Lock<BTreeMap<u32, Inbox>> = Lock::new(BTreeMap::new());

impl Inbox {
    /// Takes an entry with this hash, and returns its offset.
    fn take(&mut self, file: &File, hash: u64) -> Option<u64> {
        let earlier = self.by_hash.range((hash, 0)..=(hash, u64::MAX)).next().map(|&(_, offset)| offset);
        let offset = earlier.or_else(|| self.pass_until(file, hash))?;
        self.by_hash.remove(&(hash, offset));
        self.unswept += self.passed.remove(&offset)? - offset;
        self.lowest_taken = Some(self.lowest_taken.map_or(offset, |lowest| lowest.min(offset)));
        Some(offset)
    }

    fn pass_until(&mut self, file: &File, wanted: u64) -> Option<u64> {
        let size = syscall::file_size(file.0)?;
        loop {
            let (offset, mut head) = (self.next.max(FIRST_ENTRY), [[0; size_of::<u64>()]; 2]);
            let is_begun = offset + HEAD_BYTES <= size && file.read(head.as_flattened_mut(), offset);
            let [hash, bytes] = head.map(u64::from_le_bytes);
            let end = offset + HEAD_BYTES + bytes;
            if !is_begun || end > size {
                return None;
            }
            self.next = end;
            self.passed.insert(offset, end);
            if hash == wanted {
                return Some(offset);
            }
            self.by_hash.insert((hash, offset));
            self.unswept += end - offset;
        }
    }

    /// Frees the space of the entries that were taken, and stores how far it has looked. Returns whether that was due.
    fn sweep(&mut self, file: &File) -> bool {
        if self.unswept < SWEEP_BYTES {
            return false;
        }
        if let Some(lowest) = self.lowest_taken.take() {
            let mut start = self.passed.range(..lowest).next_back().map_or(FIRST_ENTRY, |(_, &end)| end);
            for (&offset, &end) in self.passed.range(lowest..).chain([(&self.next, &self.next)]) {
                if offset > start {
                    syscall::punch_hole(file.0, start..offset);
                }
                start = end;
            }
        }
        self.unswept = 0;
        // Without this word the sender waits until the launcher releases it.
        file.write(&self.next.to_le_bytes(), 0).is_ok()
    }
}

/// Waits for the payload of a gap, and fills that.
///
/// # Safety
/// The gap's memory may be overwritten.
pub(super) unsafe fn receive(call: &Call<'_>, gap: &Gap) {
    let sender = gap.sender;
    let own = path(format_args!("{INBOX}{}/{sender}", own_rank()));
    wait_until(call, &shared().receivers_waiting, |has_timed_out| {
        let has_ended = has_timed_out && File::open(&path(format_args!("{ENDED}{sender}")), syscall::O_RDONLY).is_ok();
        let is_stuck = shared().is_stuck.load(Acquire) != 0;
        let is_filled = File::open(&own, syscall::O_RDWR).is_ok_and(|file| {
            let mut inboxes = INBOXES.lock();
            let inbox = inboxes.entry(sender).or_default();
            let offset = inbox.take(&file, gap.hash);
            // SAFETY: guaranteed by the caller.
            let is_filled = offset.is_some_and(|offset| unsafe { file.read_payload(&gap.place, offset + HEAD_BYTES) });
            if inbox.sweep(&file) {
                ring(call, sender);
            }
            is_filled
        });
        if !is_filled && (has_ended || is_stuck) {
            lacks_payload(call, sender, has_ended);
        }
        is_filled
    });
}

#[cold]
fn lacks_payload(call: &Call<'_>, sender: u32, has_ended: bool) -> ! {
    let why = if has_ended {
        "the replay of that rank has ended without sending it: its trace is cut short, it has diverged, or the \
         program has written to a pending buffer, as `relive races` shows"
    } else {
        "no rank can go on; a program that writes to a pending buffer, as `relive races` shows, needs a recording with \
         --messages"
    };
    let function = call.target.entry;
    divergence::impossible(call.pc, format_args!("{function} needs a message of rank {sender}, but {why}"))
}
