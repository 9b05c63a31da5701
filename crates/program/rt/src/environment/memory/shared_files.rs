//! Files that are mapped shared and writable, through which the processes of a recording share memory.
//!
//! In replay all such files live in the pool, one memfd that the launcher created. Each file has a slot in the pool,
//! found by the file's identity. The trace stores the file's contents with a mapping, unless it has them. Replay fills in only the part
//! that no earlier mapping has filled, because it has already repeated any later writes to the rest.
//!
//! Writes by processes outside the recording are not seen. A message tells the user so.

pub(crate) mod changed;
mod extent;
mod gaps;
pub(super) mod grown;
pub(super) mod stored;

use super::pieces::{self, Pieces};
use super::{flags_for_recorded_address, is_shared_type, map_at};
use crate::gate::operation::Action;
use crate::gate::replay::syscalls::{self as replayed, Filler};
use crate::state::object_clock::{self, ObjectClock, process_shared_clock};
use crate::state::shared_mappings::{SLOT_BYTES, WAS_REQUESTED};
use crate::state::thread::Thread;
use crate::state::{control, log};
use crate::stream::writer;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};
pub(super) use extent::each_extent;
use gaps::Gaps;
use relive_sys::linux::constants::{self, F_GETFL, MAP_FIXED, MAP_SHARED, O_RDWR, PATH_MAX, PROT_WRITE};
use relive_sys::linux::syscall::number::{FCNTL, MMAP, MPROTECT, SHMAT};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::{SharedFile, flag};

/// The tag byte of the `mmap` record of a shared file. It is followed by an [`About`], and by the pieces of the
/// contents.
pub(crate) const SHARED: u8 = b'S';
const PROT_READ_WRITE: usize = 3;

/// Which file a record has contents of.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
struct About {
    identity: [u64; 2],
    /// The offset in the file at which the mapping or the file ends.
    end: u64,
}

impl About {
    fn read_from(filler: &mut Filler) -> Self {
        let mut about = Self::default();
        // SAFETY: the destination is a local of this size, which consists of integers.
        unsafe { filler.fill((&raw mut about).addr(), size_of::<Self>()) };
        about
    }
}

/// Whether the contents of a shared mapping of `fd` may be written: the descriptor is open for reading and writing, or
/// the file already has a slot.
pub(crate) fn is_writable(fd: u32) -> bool {
    const O_ACCMODE: isize = constants::O_ACCMODE as isize;
    // SAFETY: no pointers.
    let flags = unsafe { syscall6(FCNTL, fd as usize, F_GETFL, 0, 0, 0, 0) };
    let known = || identity(fd).is_some_and(|identity| find(identity).is_some());
    flags >= 0 && flags & O_ACCMODE == O_RDWR || known()
}

/// A file's identity: its device mixed with its birth time, and its inode. The birth time is needed because a new file
/// often reuses the inode of a deleted one.
pub(super) fn identity(fd: u32) -> Option<[u64; 2]> {
    let [device, inode] = syscall::file_identity(fd)?;
    let made = syscall::file_birth(fd).map_or(0, |[seconds, nanoseconds]| seconds << 30 | nanoseconds);
    Some([device ^ made.rotate_left(20), inode])
}

/// The session-wide clock of a shared file. It orders mappings of the file, since a later one records the changes made
/// until then.
fn clock(identity: [u64; 2]) -> &'static ObjectClock {
    // The keys have a prefix of their own, like those of System V objects.
    const FILES: u64 = 0x4653_0000_0000_0000;
    let hash = (identity[0] ^ identity[1].rotate_left(32)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    process_shared_clock(FILES | hash >> 17)
}

/// The key of a slot: the identity hashed into one word, so that a slot is claimed atomically. A process that is killed
/// leaves no half-claimed slot, and a file never gets two slots.
pub(super) fn key(identity: [u64; 2]) -> u64 {
    identity.into_iter().fold(0, syscall::combine_key)
}

/// The slot of a file, if it has one.
fn find(identity: [u64; 2]) -> Option<(usize, &'static SharedFile)> {
    let key = key(identity);
    control::control_block().files.iter().enumerate().find(|(_, file)| file.key.load(Ordering::Acquire) == key)
}

/// Finds or claims the slot of a file. The flag is `true` for a new slot. Returns `None` if all slots are taken.
pub(crate) fn claim_slot(identity: [u64; 2]) -> Option<(usize, &'static SharedFile, bool)> {
    claim_key(key(identity), identity[1])
}

/// Like [`claim_slot`], for the file with this [`key`] and inode.
pub(super) fn claim_key(key: u64, inode: u64) -> Option<(usize, &'static SharedFile, bool)> {
    for (index, file) in control::control_block().files.iter().enumerate() {
        let taken = file.key.compare_exchange(0, key, Ordering::AcqRel, Ordering::Acquire);
        if taken.is_ok() {
            file.inode.store(inode, Ordering::Release);
        }
        if taken.is_ok() || taken == Err(key) {
            return Some((index, file, taken.is_ok()));
        }
    }
    None
}

/// Called before a memory system call, to note a request for shared memory. Uses only the arguments, which are the same
/// in replay.
pub(crate) fn note(number: usize, arguments: &[usize; 6]) {
    let [_, _, protection, flags, ..] = *arguments;
    let is_shared = is_shared_type(flags) && protection & PROT_WRITE != 0;
    if (number == SHMAT || number == MMAP && is_shared) && !WAS_REQUESTED.swap(true, Ordering::Relaxed) {
        Action::SharesMemory.report();
    }
}

/// Warns about the first shared file only: a process pool maps one for each of its locks.
#[inline(never)]
fn warn_of_writers(fd: u32, is_first: bool) {
    /// LLVM's OpenMP runtime notes there that its process has loaded it. No other process opens that file.
    const OF_LIBOMP: &str = "/dev/shm/__KMP_REGISTERED_LIB_";
    static IS_DUE: AtomicBool = AtomicBool::new(false);
    if !is_first && !IS_DUE.load(Ordering::Relaxed) {
        return;
    }
    let mut path = [0u8; PATH_MAX];
    let name = syscall::path_of(fd, &mut path).and_then(|name| core::str::from_utf8(name).ok()).unwrap_or("a file");
    IS_DUE.store(name.starts_with(OF_LIBOMP), Ordering::Relaxed);
    if !name.starts_with(OF_LIBOMP) {
        log::line(format_args!(
            "{name} is shared memory: writes to it, or to other shared files, by processes outside this recording will \
             be missing in replay"
        ));
    }
}

/// Records a shared mapping of `fd`, which lies at `result` and ends at the offset `end`. The `pieces` to store are
/// read at `contents`. Returns the file's clock, or `None` if the mapping cannot be recorded.
///
/// # Safety
/// The contents must be mapped.
#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
pub(super) unsafe fn record(
    thread: &Thread,
    fd: u32,
    end: u64,
    result: isize,
    pieces: &Pieces,
    contents: usize,
) -> Option<&'static ObjectClock> {
    let identity = identity(fd)?;
    let (index, _, is_new) = claim_slot(identity).filter(|_| end <= SLOT_BYTES)?;
    if is_new && !control::has_flag(flag::QUIET) {
        warn_of_writers(fd, index == 0);
    }
    let (tag, about) = ([SHARED], About { identity, end });
    // SAFETY: the arrays are locals; the caller guarantees the rest.
    unsafe {
        writer::append_syscall(thread, MMAP, result, &|visit| {
            visit(tag.as_ptr().addr(), 1);
            visit((&raw const about).addr(), size_of::<About>());
            pieces.visit(contents, visit);
        });
    }
    object_clock::note_shared_mapping();
    Some(clock(identity))
}

/// Maps the slot of a recorded file, and fills in the recorded contents that are not there yet. Returns the file's
/// clock.
///
/// # Safety
/// `address` must be the recorded address of the mapping.
pub(crate) unsafe fn replay(arguments: &[usize; 6], address: usize, mut filler: Filler) -> &'static ObjectClock {
    let [_, length, protection, flags, _, offset] = *arguments;
    let about = About::read_from(&mut filler);
    // SAFETY: the destination is mapped here, with its recorded length.
    unsafe {
        let pool = syscall::open(crate::state::path::Path::pool().as_bytes(), syscall::O_RDWR);
        let Some((index, file, _)) = claim_slot(about.identity).filter(|_| pool >= 0) else { replayed::diverge(MMAP) };
        let within = index * SLOT_BYTES as usize + offset;
        map_at(
            address,
            length,
            PROT_READ_WRITE,
            flags_for_recorded_address(flags & MAP_FIXED) | MAP_SHARED,
            pool as usize,
            within,
        );
        syscall::close(pool as u32);
        if control::quirks().stores_mappings_in_one_piece {
            fill_slot(address, offset as u64, about.end, file, &mut filler);
        } else {
            let end = about.end.min((offset + length.next_multiple_of(constants::PAGE)) as u64);
            fill_pieces(address, &(offset as u64..end), (index, file), &mut filler);
        }
        filler.finish(MMAP);
        syscall6(MPROTECT, address, length, protection, 0, 0, 0);
        object_clock::note_shared_mapping();
    }
    clock(about.identity)
}

/// Replaces new anonymous shared memory by a part of the pool, which the gdb server's checkpoints include.
///
/// # Safety
/// The range must have just been mapped.
pub(crate) unsafe fn move_to_pool(address: usize, length: usize, protection: usize) {
    const OF_NO_FILE: [u64; 2] = [u64::MAX; 2];
    let Some((index, file, _)) = claim_slot(OF_NO_FILE) else { return };
    let bytes = length.next_multiple_of(relive_sys::linux::constants::PAGE) as u64;
    let offset = file.filled_until.fetch_add(bytes, Ordering::AcqRel);
    let Ok(pool) = u32::try_from(syscall::open(crate::state::path::Path::pool().as_bytes(), syscall::O_RDWR)) else {
        return;
    };
    if offset + bytes <= SLOT_BYTES {
        let within = index * SLOT_BYTES as usize + offset as usize;
        // SAFETY: guaranteed by the caller.
        unsafe { map_at(address, length, protection, MAP_FIXED | MAP_SHARED, pool as usize, within) };
    }
    syscall::close(pool);
}

/// Maps `length` bytes of the slot `index`, from `offset` on, among the runtime's memory.
pub(super) fn map_pool(index: usize, offset: u64, length: usize) -> Option<usize> {
    let pool = u32::try_from(syscall::open(crate::state::path::Path::pool().as_bytes(), syscall::O_RDWR)).ok()?;
    let mapped = syscall::mmap(length, syscall::MAP_SHARED, pool as i32, index as u64 * SLOT_BYTES + offset);
    syscall::close(pool);
    usize::try_from(mapped).ok()
}

fn while_busy(file: &SharedFile, work: impl FnOnce()) {
    while file.busy.swap(1, Ordering::Acquire) != 0 {
        syscall::sched_yield();
    }
    work();
    file.busy.store(0, Ordering::Release);
}

/// Copies the recorded pieces into a mapping of the offsets `mapped` of a slot, except where an earlier mapping has
/// filled it.
///
/// # Safety
/// The mapping at `address` must exist and be writable.
unsafe fn fill_pieces(address: usize, mapped: &Range<u64>, (index, file): (usize, &SharedFile), filler: &mut Filler) {
    fill_once(mapped, (index, file), |unfilled| {
        while let Some(piece) = pieces::next(filler, (mapped.end - mapped.start) as usize) {
            let piece = mapped.start + piece.start as u64..mapped.start + piece.end as u64;
            let mut done = piece.start;
            unfilled.each_in(&piece, |part| {
                filler.skip((part.start - done) as usize);
                // SAFETY: the part lies in the mapping, which the caller guarantees to be writable.
                unsafe {
                    filler.fill(address + (part.start - mapped.start) as usize, (part.end - part.start) as usize);
                }
                done = part.end;
            });
        }
    });
}

/// The parts of a slot that no mapping has filled in.
pub(super) struct Unfilled {
    gaps: Option<Gaps>,
    from: u64,
}

impl Unfilled {
    /// Calls `visit` with those in `range`, in ascending order. The last one ends with the range, and may be empty.
    pub(super) fn each_in(&mut self, range: &Range<u64>, mut visit: impl FnMut(Range<u64>)) {
        if let Some(gaps) = &mut self.gaps {
            gaps.each_in(range, &mut visit);
        }
        visit(self.from.clamp(range.start, range.end)..range.end);
    }
}

/// Lets `fill` write to the offsets `mapped` of a slot, which count as filled from then on.
pub(super) fn fill_once(mapped: &Range<u64>, (index, file): (usize, &SharedFile), fill: impl FnOnce(&mut Unfilled)) {
    if mapped.is_empty() {
        return;
    }
    while_busy(file, || {
        let filled = file.filled_until.fetch_max(mapped.end, Ordering::AcqRel);
        let mut unfilled = Unfilled { gaps: Gaps::of(index, filled < mapped.start), from: filled };
        fill(&mut unfilled);
        match &mut unfilled.gaps {
            Some(gaps) if filled < mapped.start => gaps.push(filled..mapped.start),
            Some(gaps) => gaps.remove(mapped),
            None => {}
        }
    });
}

/// Like [`fill_pieces`], for contents in one piece, and taking everything below the highest mapping so far as filled.
///
/// # Safety
/// The mapping at `address` must exist and be writable.
pub(crate) unsafe fn fill_slot(address: usize, offset: u64, end: u64, file: &SharedFile, filler: &mut Filler) {
    let held = filler.left();
    while_busy(file, || {
        let filled = file.filled_until.fetch_max(end, Ordering::AcqRel);
        let known = (filled.saturating_sub(offset) as usize).min(held);
        filler.skip(known);
        // SAFETY: guaranteed by the caller.
        unsafe { filler.fill(address + known, held - known) };
    });
}
