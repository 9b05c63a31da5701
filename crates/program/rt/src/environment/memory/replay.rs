//! Replays changes of the address space at their recorded addresses.
//!
//! None of the program's descriptors is real in replay, so a mapped file's contents come from the trace.

use super::shared_files::{self, SHARED};
use super::sources::{self, Source};
use super::{
    IDENTITY_BYTES, Identity, SPACE, as_anonymous, flags_for_recorded_address, map_at, mapped_code, mapped_empty,
    pieces, replaced, saved_data,
};
use crate::environment::code::jit;
use crate::environment::files::packed;
use crate::environment::output::call_log;
use crate::environment::process::single_replay;
use crate::gate::operation::Action;
use crate::gate::replay;
use crate::gate::replay::syscalls::{self as replayed, Filler, RecordedSyscall};
use crate::state::object_clock::{Internal, ObjectClock, internal};
use crate::state::{control, log};
use relive_order::Kind;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::constants::{
    MAP_ANONYMOUS, MAP_FIXED, MAP_PRIVATE, MAP_SHARED, MAP_TYPE, MREMAP_FIXED, MREMAP_MAYMOVE, PAGE, PATH_MAX,
    PROT_READ, PROT_WRITE,
};
use relive_sys::linux::syscall::number::{BRK, MMAP, MPROTECT, MREMAP};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::opened::NAMED;
use relive_trace::record::GROWN;

/// A mapped file may be larger than the memory.
pub(super) const MAP_NORESERVE: usize = 0x4000;

/// Replays `mmap`, `munmap`, `mremap` or `brk`.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn replay(number: usize, arguments: &[usize; 6]) -> isize {
    let taken = replayed::take(number);
    replay::enter_mapping();
    let mut space = replay::after_last_holder(|| SPACE.lock_unordered());
    sources::follow(number, arguments, taken.result);
    // SAFETY: guaranteed by the caller; these calls have no outputs.
    unsafe { call_log::replayed(&taken, number, arguments) };
    if number == MMAP && is_shared_file(arguments, &taken) {
        replay::leave(Kind::LibcCall, &[internal(Internal::Memory)], false);
        replay::enter_mapping();
        // SAFETY: guaranteed by the caller; the address is the recorded one.
        let file = unsafe { replay_shared(arguments, taken.result as usize, taken.filler().as_new()) };
        Action::ReusesMemory(taken.result as usize, arguments[1]).report();
        replay::leave(Kind::LibcCall, &[file], false);
        return taken.result;
    }
    // SAFETY: guaranteed by the caller; the addresses are the recorded ones.
    unsafe {
        match (number, taken.result) {
            (_, error) if error < 0 => {}
            (MMAP, _) => {
                replay_mmap(arguments, &taken);
                Action::ReusesMemory(taken.result as usize, arguments[1]).report();
            }
            (MREMAP, _) => replay_mremap(arguments, taken.result as usize),
            (BRK, end) => {
                // Set the recorded break, not the requested one: a limit that rejected the request may allow it now.
                let before = space.set_break(&[0; 6]);
                let found = space.set_break(&[end as usize, 0, 0, 0, 0, 0]);
                if found > before {
                    Action::ReusesMemory(before as usize, (found - before) as usize).report();
                }
                if found != end {
                    replayed::address_mismatch(end as usize, found);
                }
            }
            _ => {
                let found = syscall6_of(number, arguments);
                if found != taken.result {
                    replayed::address_mismatch(taken.result as usize, found);
                }
                replaced(number, arguments, found);
            }
        }
    }
    replay::leave(Kind::LibcCall, &[internal(Internal::Memory)], false);
    if number == MREMAP && replayed::is_next(GROWN.into()) {
        shared_files::grown::replay();
    }
    drop(space);
    taken.result
}

unsafe fn replay_mremap(arguments: &[usize; 6], recorded: usize) {
    let [old, old_length, new_length, flags, ..] = *arguments;
    let flags = if recorded == old { flags & !MREMAP_MAYMOVE } else { flags | MREMAP_MAYMOVE | MREMAP_FIXED };
    // SAFETY: guaranteed by the caller.
    let remap = |at: usize, had, wanted| unsafe { syscall6(MREMAP, old + at, had, wanted, flags, recorded + at, 0) };
    let mut found = remap(0, old_length, new_length);
    if found == EFAULT && (1..=new_length).contains(&old_length) {
        // A replay opens a file anew for each mapping, so the kernel has not merged neighbours as it did in the recording.
        let last = (old_length - 1) & !(PAGE - 1);
        let has_moved = (0..last).step_by(PAGE).all(|at| remap(at, PAGE, PAGE) > 0);
        if has_moved && remap(last, PAGE, new_length - last) > 0 {
            found = recorded as isize;
        }
    }
    if found != recorded as isize {
        replayed::address_mismatch(recorded, found);
    }
    let stays = if recorded == old { old_length.next_multiple_of(PAGE).min(new_length) } else { 0 };
    if new_length > stays {
        Action::ReusesMemory(recorded + stays, new_length - stays).report();
    }
    replaced(MREMAP, arguments, found);
}

unsafe fn syscall6_of(number: usize, arguments: &[usize; 6]) -> isize {
    let a = arguments;
    // SAFETY: guaranteed by the caller.
    unsafe { syscall6(number, a[0], a[1], a[2], a[3], a[4], a[5]) }
}

/// Whether the record is that of a shared, writable mapping of a file.
fn is_shared_file(arguments: &[usize; 6], taken: &RecordedSyscall) -> bool {
    let mut tag = [0u8];
    if taken.result > 0 && arguments[3] & MAP_ANONYMOUS == 0 {
        // SAFETY: the destination is a local array of this size.
        unsafe { taken.filler().fill(tag.as_mut_ptr().addr(), 1) };
    }
    tag[0] == SHARED
}

/// Replays a shared, writable mapping of a file. Returns the file's clock.
///
/// # Safety
/// `address` must be the recorded address of the mapping.
unsafe fn replay_shared(arguments: &[usize; 6], address: usize, mut filler: Filler) -> &'static ObjectClock {
    let mut tag = [0u8];
    single_replay::note_shared_memory();
    // SAFETY: the array is a local; the caller guarantees the rest.
    let file = unsafe {
        filler.fill(tag.as_mut_ptr().addr(), 1);
        shared_files::replay(arguments, address, filler)
    };
    jit::may_change(arguments[2]);
    file
}

unsafe fn replay_mmap(arguments: &[usize; 6], taken: &RecordedSyscall) {
    let (address, mut filler) = (taken.result as usize, taken.filler().as_new());
    // A mapping of `/dev/zero` has no recorded data.
    let arguments = &if taken.bytes == 0 { as_anonymous(arguments) } else { *arguments };
    let [_, length, protection, flags, fd, offset] = *arguments;
    let none = usize::MAX;
    let mut tag = [0u8];
    // SAFETY: the arrays are locals; the caller guarantees the rest.
    unsafe {
        if flags & MAP_ANONYMOUS != 0 {
            if flags & MAP_TYPE == MAP_SHARED {
                single_replay::note_shared_memory();
            }
            map_at(address, length, protection, flags_for_recorded_address(flags), fd, offset);
            if flags & MAP_TYPE == MAP_SHARED && control::has_gdb_server() {
                shared_files::move_to_pool(address, length, protection);
            }
            mapped_empty(MMAP, arguments, address as isize);
            return filler.finish(MMAP);
        }
        if is_shared_file(arguments, taken) {
            replay_shared(arguments, address, filler);
            return;
        }
        filler.fill(tag.as_mut_ptr().addr(), 1);
        if tag[0] == NAMED {
            return replay_named(arguments, address, filler);
        }
        let anonymous = flags_for_recorded_address(flags & MAP_FIXED) | MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
        map_at(address, length, PROT_READ | PROT_WRITE, anonymous, none, 0);
        if tag[0] == saved_data::SAVED {
            saved_data::fill(address, length, offset, &mut filler);
        } else {
            while let Some(piece) = pieces::next(&mut filler, length) {
                filler.fill(address + piece.start, piece.len());
            }
        }
        filler.finish(MMAP);
        syscall6(MPROTECT, address, length, protection, 0, 0, 0);
        jit::may_change(protection);
    }
}

/// Maps a program or library, after checking that it is the file that the recording mapped.
#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
unsafe fn replay_named(arguments: &[usize; 6], address: usize, mut filler: Filler) {
    let [_, length, protection, flags, _, offset] = *arguments;
    let mut recorded: Identity = [0; 3];
    let mut path = [0u8; PATH_MAX + 1];
    // SAFETY: the arrays are locals; the caller guarantees the rest.
    unsafe {
        filler.fill(recorded.as_mut_ptr().addr(), IDENTITY_BYTES);
        let length_of_path = filler.left().min(PATH_MAX);
        filler.fill(path.as_mut_ptr().addr(), length_of_path);
        filler.finish(MMAP);
        let fd = open_binary(&path[..=length_of_path], recorded);
        sources::add(address, length, || Source::Binary(recorded, path[..length_of_path].into()));
        map_at(address, length, protection, flags_for_recorded_address(flags), fd as usize, offset);
        mapped_code(arguments, address as isize, fd);
        syscall::close(fd);
    }
}

/// Opens the program or library that the recording mapped from the NUL-terminated `path`, or reports a divergence.
pub(super) fn open_binary(path: &[u8], recorded: Identity) -> u32 {
    packed::open_binary(path, recorded).unwrap_or_else(|| {
        let name = core::str::from_utf8(&path[..path.len() - 1]).unwrap_or("a library");
        log::line(format_args!("{name} is not the file that was mapped in the recording; restore it"));
        replayed::diverge(MMAP)
    })
}
