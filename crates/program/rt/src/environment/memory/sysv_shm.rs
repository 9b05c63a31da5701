//! System V shared memory. Replay attaches and detaches segments at the recorded addresses, but backs each with a slot
//! in the launcher's pool of shared files.
//!
//! `shmat` is also an event on the segment's clock, which all processes share. So the first attachment is known, and
//! it stores the segment's contents: no recorded process can have written to it earlier. A later one stores them again if
//! a trace that begins at a cut might lack them, because a snapshot has only the segments that are attached.

use super::address_space::AddressSpace;
use super::shared_files;
use crate::environment::memory;
use crate::environment::ordering::sysv_ipc::{self, IpcKind};
use crate::environment::process::single_replay;
use crate::gate::operation::Action;
use crate::gate::replay::syscalls::{self as replayed, Filler};
use crate::gate::{record, replay};
use crate::state::control::{self, Mode};
use crate::state::log;
use crate::state::object_clock::{self, Internal, internal};
use crate::state::shared_mappings::SLOT_BYTES;
use crate::state::thread::Thread;
use crate::stream::{gap, writer};
use core::sync::atomic::Ordering;
use relive_order::Kind;
use relive_patch::syscalls::program_call;
use relive_sys::linux::constants::{
    IPC_STAT, MAP_FIXED, MAP_SHARED, PAGE, PROT_EXEC, PROT_READ, PROT_WRITE, SHM_EXEC, SHM_REMAP,
};
use relive_sys::linux::syscall::number::{MPROTECT, SHMAT, SHMCTL, SHMDT};
use relive_sys::linux::syscall::{self, syscall6};

/// The pseudo device number of segments, which are in no file system that a program sees.
const DEVICE: u64 = u64::from_le_bytes(*b"segment\0");
const SHM_RDONLY: usize = 0o10000;
/// The most attachments that a process can have at one time.
const ATTACHED_MAX: usize = 1024;

/// The address and size of each attachment of a process. `shmdt` supplies only the address.
#[derive(Debug)]
pub(crate) struct Attached {
    ranges: [(usize, usize); ATTACHED_MAX],
    count: usize,
}

impl Attached {
    pub(crate) const fn new() -> Self {
        Self { ranges: [(0, 0); ATTACHED_MAX], count: 0 }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = core::ops::Range<usize>> {
        self.ranges[..self.count].iter().map(|&(start, bytes)| start..start + bytes)
    }

    /// Returns `false` if the table is full.
    pub(super) fn add(&mut self, address: usize, bytes: usize) -> bool {
        // The new attachment has replaced any earlier one at this address.
        self.take(address);
        if self.count == ATTACHED_MAX {
            return false;
        }
        self.ranges[self.count] = (address, bytes);
        self.count += 1;
        true
    }

    fn take(&mut self, address: usize) -> Option<usize> {
        let index = self.ranges[..self.count].iter().position(|&(start, _)| start == address)?;
        self.count -= 1;
        self.ranges.swap(index, self.count);
        Some(self.ranges[self.count].1)
    }
}

/// A segment's status from `IPC_STAT`.
#[derive(Clone, Copy, Debug)]
struct Segment {
    bytes: usize,
    /// Whether the segment was ever attached. If not, it holds zeros.
    was_attached: bool,
    is_attached: bool,
}

impl Segment {
    fn of(id: usize) -> Option<Self> {
        /// The byte offsets of `shm_segsz` and `shm_lpid` (which follows `shm_cpid`) in the kernel's
        /// `struct shmid64_ds`.
        const BYTES: usize = 48;
        const LAST: usize = 84;
        /// That of `shm_nattch`.
        const ATTACHMENTS: usize = 88;
        let mut status = [0u64; 14];
        // SAFETY: the buffer holds the 112 bytes of a `struct shmid64_ds`.
        let result = unsafe { syscall6(SHMCTL, id, IPC_STAT, status.as_mut_ptr().addr(), 0, 0, 0) };
        let last = (status[LAST / 8] >> (LAST % 8 * 8)) as u32;
        (result >= 0).then_some(Self {
            bytes: status[BYTES / 8] as usize,
            was_attached: last != 0,
            is_attached: status[ATTACHMENTS / 8] != 0,
        })
    }
}

/// Records or replays `shmat` or `shmdt`.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(crate) unsafe fn handle(thread: &Thread, number: usize, arguments: &[usize; 6]) -> isize {
    // SAFETY: guaranteed by the caller.
    unsafe {
        match (control::mode(), number) {
            (Mode::Replay, SHMAT) => replay_attach(arguments),
            (Mode::Replay, _) => replay_detach(arguments),
            (_, SHMAT) => attach(thread, arguments),
            _ => detach(thread, arguments),
        }
    }
}

unsafe fn attach(thread: &Thread, arguments: &[usize; 6]) -> isize {
    let id = arguments[0];
    let mut space = memory::space();
    // Claim the pool slot first, before other recorded processes can find the segment attached.
    let is_first =
        Segment::of(id).and_then(|_| shared_files::claim_slot(identity(id))).is_some_and(|(_, _, is_new)| is_new);
    let segment = Segment::of(id);
    // SAFETY: guaranteed by the caller.
    unsafe {
        let result = space.attach(arguments, segment.map_or(0, |segment| segment.bytes));
        let attached = segment.filter(|_| result > 0);
        let Some(segment) = attached else {
            writer::append_syscall(thread, SHMAT, result, &|_| {});
            record::shared_no_signals(&internal(Internal::Memory).clock, Kind::LibcCall);
            return result;
        };
        if is_first && segment.was_attached {
            log::line(format_args!(
                "System V segment {} was already in use: replay has its current contents and the writes of recorded \
                 processes, but not those of other processes",
                id as u32
            ));
        }
        let is_stored = is_stored(id, &segment);
        record_attachment(thread, &mut space, id, &segment, is_stored, result);
        record::shared_no_signals(&internal(Internal::Memory).clock, Kind::LibcCall);
        record::shared_no_signals(&sysv_ipc::cell(IpcKind::Segment, id).clock, Kind::LibcCall);
        if !is_stored {
            note_stored(id);
        }
        object_clock::note_shared_mapping();
        // Replay holds the address-space lock until the segment's event is complete.
        record::raise(&internal(Internal::Memory).clock);
        result
    }
}

pub(super) fn identity(id: usize) -> [u64; 2] {
    [DEVICE, id as u32 as u64 + 1]
}

/// Notes in a recording that the trace has the present contents of a segment. Its slot holds the time of that.
pub(super) fn note_stored(id: usize) {
    if let Some((_, slot, _)) = shared_files::claim_slot(identity(id)) {
        let now = control::control_block().flight.now.load(Ordering::SeqCst);
        slot.filled_until.fetch_max(gap::SEEN.load(Ordering::Relaxed).min(now).max(1), Ordering::AcqRel);
    }
}

/// Whether each replay that gets here has the contents of a segment.
fn is_stored(id: usize, segment: &Segment) -> bool {
    let flight = &control::control_block().flight;
    // `relive trim` may cut at any mark.
    let may_be_trimmed = control::logs_marks() && !control::takes_snapshots() && !segment.is_attached;
    let cut = if may_be_trimmed { &flight.now } else { &flight.cut }.load(Ordering::SeqCst);
    shared_files::claim_slot(identity(id))
        .is_some_and(|(_, slot, _)| slot.filled_until.load(Ordering::Acquire) >= cut.max(1))
}

/// Records an attachment, with the segment's contents unless it `is_stored`.
///
/// # Safety
/// The segment must be attached at `result`.
#[inline(never)]
unsafe fn record_attachment(
    thread: &Thread,
    space: &mut AddressSpace,
    id: usize,
    segment: &Segment,
    is_stored: bool,
    result: isize,
) {
    let (address, bytes) = (result as usize, segment.bytes.next_multiple_of(PAGE));
    let slot = shared_files::claim_slot(identity(id))
        .filter(|_| bytes as u64 <= if segment.was_attached { memory::CONTENTS_MAX as u64 } else { SLOT_BYTES });
    let is_tracked = space.attached.add(address, bytes);
    if slot.is_none() || !is_tracked {
        // SAFETY: the record has no data.
        unsafe { writer::append_syscall(thread, SHMAT, result, &|_| {}) };
        return memory::refuse(thread, "more shared memory than a replay has room for");
    }
    let held = if segment.was_attached && !is_stored {
        // SAFETY: guaranteed by the caller.
        unsafe { end_of_data(address, bytes) }
    } else {
        0
    };
    let about = [bytes];
    // SAFETY: the array is a local; the caller guarantees the rest.
    unsafe {
        writer::append_syscall(thread, SHMAT, result, &|visit| {
            visit(about.as_ptr().addr(), size_of_val(&about));
            if held > 0 {
                visit(address, held);
            }
        });
    }
}

/// The length up to and including the last nonzero word.
unsafe fn end_of_data(address: usize, bytes: usize) -> usize {
    // SAFETY: guaranteed by the caller. Other processes may write concurrently, but any value will do.
    let is_data = |&at: &usize| unsafe { ((address + at) as *const u64).read_volatile() } != 0;
    (0..bytes).step_by(8).rev().find(is_data).map_or(0, |at| at + 8)
}

unsafe fn detach(thread: &Thread, arguments: &[usize; 6]) -> isize {
    let mut space = memory::space();
    // SAFETY: guaranteed by the caller; the record has no data.
    unsafe {
        let result = program_call::program_syscall(SHMDT, arguments);
        if result == 0
            && let Some(bytes) = space.attached.take(arguments[0])
        {
            space.give(arguments[0], bytes);
        }
        writer::append_syscall(thread, SHMDT, result, &|_| {});
        record::shared_no_signals(&internal(Internal::Memory).clock, Kind::LibcCall);
        result
    }
}

unsafe fn replay_attach(arguments: &[usize; 6]) -> isize {
    let taken = replayed::take(SHMAT);
    replay::enter(Kind::LibcCall, 0);
    let mut space = replay::after_last_holder(memory::space);
    replay::leave(Kind::LibcCall, &[internal(Internal::Memory)], false);
    if taken.result > 0 {
        single_replay::check_attachment();
        replay::enter(Kind::LibcCall, 0);
        // SAFETY: guaranteed by the caller; the address is the recorded one.
        unsafe { map(&mut space, arguments, taken.result as usize, taken.filler().as_new()) };
        replay::leave(Kind::LibcCall, &[sysv_ipc::cell(IpcKind::Segment, arguments[0])], false);
    }
    taken.result
}

/// Maps the segment's pool slot, and fills it with the recorded contents if this is the first attachment.
///
/// # Safety
/// The arguments must be valid for `shmat`.
unsafe fn map(space: &mut AddressSpace, arguments: &[usize; 6], address: usize, mut filler: Filler) {
    let [id, _, flags, ..] = *arguments;
    let mut about = [0usize];
    // SAFETY: the first destination is a local array; the second is mapped here, with its recorded length.
    unsafe {
        filler.fill(about.as_mut_ptr().addr(), size_of_val(&about));
        let [bytes] = about;
        let Some((index, slot, _)) = shared_files::claim_slot(identity(id)) else { replayed::diverge(SHMAT) };
        let within = index * SLOT_BYTES as usize;
        let map = |protection, how, access| {
            let pool = syscall::open(crate::state::path::Path::pool().as_bytes(), access);
            if pool < 0 {
                replayed::diverge(SHMAT);
            }
            memory::map_at(address, bytes, protection, how | MAP_SHARED, pool as usize, within);
            syscall::close(pool as u32);
        };
        let replaces = if flags & SHM_REMAP != 0 { MAP_FIXED } else { 0 };
        map(PROT_READ | PROT_WRITE, memory::flags_for_recorded_address(replaces), syscall::O_RDWR);
        shared_files::fill_slot(address, 0, bytes as u64, slot, &mut filler);
        filler.finish(SHMAT);
        if flags & SHM_RDONLY != 0 {
            // Map from a read-only descriptor, so that a later `mprotect` cannot make the segment writable.
            map(PROT_READ, MAP_FIXED, syscall::O_RDONLY);
        }
        if flags & SHM_EXEC != 0 {
            let writable = if flags & SHM_RDONLY == 0 { PROT_WRITE } else { 0 };
            syscall6(MPROTECT, address, bytes, PROT_READ | PROT_EXEC | writable, 0, 0, 0);
        }
        space.attached.add(address, bytes);
        object_clock::note_shared_mapping();
        Action::ReusesMemory(address, bytes).report();
    }
}

unsafe fn replay_detach(arguments: &[usize; 6]) -> isize {
    let taken = replayed::take(SHMDT);
    replay::enter(Kind::LibcCall, 0);
    let mut space = replay::after_last_holder(memory::space);
    if taken.result == 0
        && let Some(bytes) = space.attached.take(arguments[0])
    {
        // SAFETY: the range is the attachment that the recording detached here.
        unsafe { syscall::munmap(arguments[0], bytes) };
    }
    replay::leave(Kind::LibcCall, &[internal(Internal::Memory)], false);
    taken.result
}
