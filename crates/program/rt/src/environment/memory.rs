//! System calls that change the address space. Replay executes them too, at the recorded addresses.
//!
//! `mmap`, `munmap`, `mremap` and `brk` are events on one clock, with a lock held across each call, because one thread
//! may get an address that another has just released. The contents of a mapped file are input, and are stored in the
//! trace. For programs, libraries and other large files, the record only names the file or its saved copy.

mod address_space;
mod advice;
pub(super) mod changes;
mod copies;
pub mod heap;
pub(crate) mod locking;
pub(crate) mod main_stack;
pub mod malloc;
mod pieces;
mod replay;
mod saved_data;
pub(crate) mod shared_files;
pub(crate) mod snapshot;
mod sources;
mod sysv_shm;
pub mod thread_stacks;

use super::code::{jit, nondet_insns};
use super::dispatch::unsupported;
use super::files::packed;
use super::ordering::ordered_lock::Ordered;
use crate::gate::record;
use crate::gate::replay::syscalls as replayed;
use crate::state::control::{self, Mode};
use crate::state::object_clock::{self, Internal, ObjectClock, internal};
use crate::state::thread::Thread;
use crate::state::{log, shared_mappings};
use crate::stream::writer;
use address_space::AddressSpace;
use relive_order::Kind;
use relive_patch::handover::Handover;
use relive_patch::syscalls::program_call;
use relive_sys::image::address_map::{OWN, SCRATCH};
use relive_sys::linux::constants::{
    MAP_ANONYMOUS, MAP_FIXED, MAP_FIXED_NOREPLACE, MAP_PRIVATE, MAP_SHARED, MAP_TYPE, PAGE, PATH_MAX, PROT_EXEC,
    PROT_READ, PROT_WRITE,
};
use relive_sys::linux::syscall::number::{BRK, MADVISE, MMAP, MPROTECT, MREMAP, MUNMAP, PKEY_MPROTECT, SHMAT, SHMDT};
use relive_sys::linux::syscall::{self, syscall6};
use relive_sys::sync::lock::Guard;
use relive_trace::opened::NAMED;
use sources::Source;

const MAP_SHARED_VALIDATE: usize = 3;
/// The tag byte of an `mmap` record that is followed by the file's contents.
const CONTENTS: u8 = b'C';
/// Mappings with this many bytes of a file or more cannot be recorded: a record's length has 32 bits.
pub(super) const CONTENTS_MAX: usize = u32::MAX as usize - 32;
/// Identifies a mapped library: its size, and the seconds and nanoseconds of its modification time.
type Identity = [u64; 3];
const IDENTITY_BYTES: usize = size_of::<Identity>();

static SPACE: Ordered<AddressSpace> = Ordered::new(Internal::Memory, AddressSpace::new());

/// Takes over the choice of addresses from the stage-0 loader.
pub(super) fn start(handover: &Handover) {
    SPACE.lock_unordered().take_over(handover);
    main_stack::start(handover.stack);
    snapshot::note_start();
}

/// The ordered lock of the address space, for callers that take it together with another lock.
pub(super) fn shared() -> &'static Ordered<AddressSpace> {
    &SPACE
}

/// Locks the address space without an event. The caller is responsible for the event.
pub(super) fn space() -> Guard<'static, AddressSpace> {
    SPACE.lock_unordered()
}

/// Releases the lock in a fork child.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub(super) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { SPACE.reset_after_fork() };
}

/// Records or replays a system call on the address space.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn handle(thread: &Thread, number: usize, arguments: &[usize; 6]) -> isize {
    shared_files::note(number, arguments);
    if matches!(number, SHMAT | SHMDT) {
        // SAFETY: guaranteed by the caller.
        return unsafe { sysv_shm::handle(thread, number, arguments) };
    }
    if number == MADVISE {
        // SAFETY: guaranteed by the caller.
        return unsafe { advice::advise(thread, arguments) };
    }
    if !matches!(number, MMAP | MUNMAP | BRK | MREMAP) {
        // These calls choose no address. A file mapping, limited by the file's access mode, is anonymous memory in
        // replay, so the program gets the recorded result.
        // SAFETY: guaranteed by the caller; the record has no data.
        unsafe {
            let mut result = program_call::program_syscall(number, arguments);
            crate::state::protection_keys::follow(number, arguments[0], result);
            if control::mode() == Mode::Replay {
                result = replayed::take(number).result;
            } else {
                writer::append_syscall(thread, number, result, &|_| {});
            }
            sources::follow(number, arguments, result);
            if matches!(number, MPROTECT | PKEY_MPROTECT) && result == 0 {
                let range = arguments[0]..arguments[0].saturating_add(arguments[1]);
                jit::protection_changed(&range, arguments[2]);
                if control::mode() == Mode::Record && arguments[2] & PROT_WRITE != 0 {
                    copies::hold(&mut space()).may_be_written(&range);
                }
            }
            return result;
        }
    }
    match control::mode() {
        Mode::Replay => {
            // SAFETY: guaranteed by the caller.
            let result = unsafe { replay::replay(number, arguments) };
            changes::replay_changes();
            result
        }
        // SAFETY: guaranteed by the caller.
        _ => unsafe { record(thread, number, arguments) },
    }
}

/// An `mmap` in passthrough mode, which is not recorded. Anonymous memory is placed among the runtime's mappings, where
/// it cannot collide with a recorded address.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn map_unrecorded(arguments: &[usize; 6]) -> isize {
    let [address, length, protection, flags, fd, offset] = *arguments;
    if flags & (MAP_FIXED | MAP_FIXED_NOREPLACE) != 0 || flags & MAP_ANONYMOUS == 0 {
        // SAFETY: guaranteed by the caller.
        return unsafe { syscall6(MMAP, address, length, protection, flags, fd, offset) };
    }
    let mapped = syscall::mmap(length, flags as u32, -1, 0);
    if mapped > 0 {
        // SAFETY: the mapping that was just made.
        unsafe { syscall6(MPROTECT, mapped as usize, length, protection, 0, 0, 0) };
    }
    mapped
}

unsafe fn record(thread: &Thread, number: usize, arguments: &[usize; 6]) -> isize {
    let mut space = SPACE.lock_unordered();
    // SAFETY: guaranteed by the caller.
    unsafe {
        let result = match number {
            MMAP => space.map(arguments),
            MUNMAP => space.unmap(arguments),
            MREMAP => space.remap(arguments),
            _ => space.set_break(arguments),
        };
        let is_zeros = number == MMAP
            && arguments[3] & MAP_ANONYMOUS == 0
            && syscall::file_stat(arguments[4] as u32).is_some_and(|it| it.is_dev_zero());
        let arguments = &if is_zeros { as_anonymous(arguments) } else { *arguments };
        sources::follow(number, arguments, result);
        let grown = copies::hold(&mut space).follow(number, arguments, result);
        let grown_shared = copies::hold_shared(&mut space).follow(number, arguments, result);
        let mut file = None;
        if number == MMAP && result > 0 && arguments[3] & MAP_ANONYMOUS == 0 {
            file = record_file(thread, &mut space, arguments, result);
            mapped_code(arguments, result, arguments[4] as u32);
        } else {
            writer::append_syscall(thread, number, result, &|_| {});
            replaced(number, arguments, result);
            mapped_empty(number, arguments, result);
        }
        // libc unmaps a thread's stack inside `pthread_join`, which must come after everything that the joined thread
        // did.
        if !thread.joining.get().is_null() {
            thread.join_clock((*thread.joining.get()).clock_base());
        }
        record::shared_no_signals(&internal(Internal::Memory).clock, Kind::LibcCall);
        if let Some(file) = file {
            record::shared_no_signals(&file.clock, Kind::LibcCall);
            // Replay holds the address-space lock until the file's event is complete.
            record::raise(&internal(Internal::Memory).clock);
        }
        if !grown_shared.is_empty() {
            let part = copies::hold_shared(&mut space).within(&grown_shared).next();
            part.inspect(|part| shared_files::grown::record(thread, &mut space, part));
        } else if number == MREMAP && result > 0 && grown.is_empty() {
            changes::record_regrown(thread, arguments, result as usize);
        }
        changes::record_range(thread, grown);
        result
    }
}

/// Whether the flags of an `mmap` ask for a shared mapping.
fn is_shared_type(flags: usize) -> bool {
    matches!(flags & MAP_TYPE, MAP_SHARED | MAP_SHARED_VALIDATE)
}

/// The arguments of an `mmap`, changed to an anonymous mapping.
fn as_anonymous(&[address, length, protection, flags, ..]: &[usize; 6]) -> [usize; 6] {
    [address, length, protection, flags | MAP_ANONYMOUS, usize::MAX, 0]
}

/// Patches code that was just mapped from a file.
///
/// # Safety
/// The `mmap` must have returned `result`, and the program must not have seen the address yet.
unsafe fn mapped_code(arguments: &[usize; 6], result: isize, fd: u32) {
    let [_, length, protection, flags, _, offset] = *arguments;
    let range = result as usize..result as usize + length;
    if protection & (PROT_EXEC | PROT_WRITE) == PROT_EXEC && flags & MAP_TYPE == MAP_PRIVATE {
        // SAFETY: guaranteed by the caller; this thread holds the address-space lock or has the turn.
        unsafe { nondet_insns::mapped(&range, fd, offset) };
    } else {
        nondet_insns::unmapped(&range);
        // The contents may change, also through another mapping of the file.
        jit::may_change(protection);
    }
}

/// Notes a new anonymous mapping, which may be shared or may receive generated code.
fn mapped_empty(number: usize, arguments: &[usize; 6], result: isize) {
    if number == MMAP && result > 0 && arguments[3] & MAP_ANONYMOUS != 0 {
        let shared = arguments[3] & MAP_TYPE == MAP_SHARED;
        if shared {
            object_clock::note_shared_mapping();
        }
        if shared || arguments[2] & PROT_WRITE != 0 {
            jit::may_change(arguments[2]);
        }
    }
}

/// Updates the patch tables after memory was unmapped or moved. Patches are not forgotten when anonymous memory
/// replaces them, because that is how programs copy their code into huge pages.
fn replaced(number: usize, arguments: &[usize; 6], result: isize) {
    let range = arguments[0]..arguments[0].saturating_add(arguments[1]);
    if shared_mappings::is_any_in(&range) {
        object_clock::note_shared_mapping();
    }
    match number {
        MUNMAP if result == 0 => nondet_insns::unmapped(&range),
        MREMAP if result > 0 && result as usize != range.start => nondet_insns::moved(&range, result as usize),
        _ => {}
    }
}

/// Records the mapping of a file, with its contents or its identity. Returns the file's clock if the mapping is shared.
#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
unsafe fn record_file(
    thread: &Thread,
    space: &mut AddressSpace,
    arguments: &[usize; 6],
    result: isize,
) -> Option<&'static ObjectClock> {
    let [_, length, protection, flags, fd, offset] = *arguments;
    let fd = fd as u32;
    let Some(size) = syscall::file_size(fd) else {
        refuse(thread, "a mapped device, whose contents may change at any time");
        return None;
    };
    // The kernel maps whole pages.
    let held = (size.saturating_sub(offset as u64)).min(length.next_multiple_of(PAGE) as u64) as usize;
    let is_shared = is_shared_type(flags) && (protection & PROT_WRITE != 0 || shared_files::is_writable(fd));
    let mut head = [0u8; 4];
    // A binary that is mapped shared and writable is recorded by contents, so that replay cannot modify the machine's
    // file.
    let is_code = !is_shared && syscall::read_at(fd, &mut head, 0) == 4 && head == *b"\x7FELF";
    let mut path = [0u8; PATH_MAX];
    if is_code
        && let Some(name) = syscall::path_of(fd, &mut path)
        && let Some(stat) = syscall::file_stat(fd)
    {
        if writer::may_record(thread) {
            packed::save_binary(name, fd, &stat);
        }
        let (tag, identity) = ([NAMED], stat.version());
        sources::add(result as usize, length, || Source::Binary(identity, name.into()));
        // SAFETY: all the recorded ranges are in local arrays.
        unsafe {
            writer::append_syscall(thread, MMAP, result, &|visit| {
                visit(tag.as_ptr().addr(), 1);
                visit(identity.as_ptr().addr(), IDENTITY_BYTES);
                visit(name.as_ptr().addr(), name.len());
            });
        }
        return None;
    }
    if is_shared {
        if let Some(identity) = shared_files::identity(fd) {
            copies::hold_shared(space).add_shared(arguments, result as usize, identity, size);
            sources::add(result as usize, length, || Source::Shared(identity));
        }
    } else {
        copies::hold(space).add(arguments, result as usize);
        changes::forget_descriptors();
        sources::add(result as usize, length, || Source::Copy);
        if writer::is_recorded(thread)
            && let Some(reference) = saved_data::save(fd, offset, held)
        {
            sources::add(result as usize, length, || Source::Saved(reference));
            // SAFETY: the recorded ranges are a constant and a local array.
            unsafe {
                writer::append_syscall(thread, MMAP, result, &|visit| {
                    visit(core::ptr::from_ref(&saved_data::SAVED).addr(), 1);
                    visit(reference.as_ptr().addr(), size_of_val(&reference));
                });
            }
            return None;
        }
    }
    // SAFETY: guaranteed by the caller.
    unsafe { record_contents(thread, space, arguments, result, held, is_shared) }
}

/// Records the mapping of `held` bytes of a file with those bytes. Returns the file's clock if the mapping is shared.
unsafe fn record_contents(
    thread: &Thread,
    space: &mut AddressSpace,
    &[_, _, protection, _, fd, offset]: &[usize; 6],
    result: isize,
    held: usize,
    is_shared: bool,
) -> Option<&'static ObjectClock> {
    /// In a smaller private mapping it does not pay to look for holes.
    const SPARSE_BYTES_MIN: usize = 64 << 20;
    let fd = fd as u32;
    let mut pieces = pieces::hold(space);
    let offsets = offset as u64..offset as u64 + held as u64;
    let is_stored = is_shared && shared_files::stored::has(thread, fd, &offsets);
    if !is_shared && held < SPARSE_BYTES_MIN {
        pieces.add(0..held);
    } else if !is_stored {
        pieces.find(fd, offsets.start, held);
    }
    if pieces.stored_bytes() >= CONTENTS_MAX {
        refuse(thread, "a file mapping with 4 GiB of data or more, which is too large to record");
        return None;
    }
    let mut file = None;
    // SAFETY: the data is read from the program's new mapping, or from a temporary mapping made here.
    unsafe {
        let own = protection & PROT_READ == 0 && held > 0;
        let at = if own { syscall6(MMAP, 0, held, PROT_READ, MAP_PRIVATE, fd as usize, offset) } else { result };
        let (tag, held_at) = ([CONTENTS], at.max(0) as usize);
        if is_shared {
            file = shared_files::record(thread, fd, offsets.end, result, &pieces, held_at);
            if file.is_none() {
                refuse(thread, "more shared memory than a replay has room for");
            } else if !is_stored {
                shared_files::stored::note(thread, fd, offsets);
            }
        } else {
            writer::append_syscall(thread, MMAP, result, &|visit| {
                visit(tag.as_ptr().addr(), 1);
                if held_at > 0 {
                    pieces.visit(held_at, visit);
                }
            });
        }
        if own && at > 0 {
            syscall::munmap(at as usize, held);
        }
    }
    file
}

/// Stops the recording with a message, because the program uses `what`, which replay could not reproduce.
#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
pub(super) fn refuse(thread: &Thread, what: &str) {
    log::line(format_args!("recording stopped: the program uses {what}; it goes on, the trace is valid up to here"));
    unsupported::end_here(thread);
}

/// The `mmap` flags for a recorded address. Only a mapping that the program made with `MAP_FIXED` may replace another.
pub(super) fn flags_for_recorded_address(flags: usize) -> usize {
    // The recording has validated the flags, and the kernel refuses `MAP_FIXED_NOREPLACE` for that type.
    let flags = if is_shared_type(flags) { flags & !MAP_TYPE | MAP_SHARED } else { flags };
    if flags & MAP_FIXED != 0 { flags } else { flags | MAP_FIXED_NOREPLACE }
}

/// Maps memory at its recorded address, and reports a divergence if that fails.
///
/// # Safety
/// The arguments must be valid for `mmap`.
pub(super) unsafe fn map_at(address: usize, length: usize, protection: usize, flags: usize, fd: usize, offset: usize) {
    // SAFETY: guaranteed by the caller.
    let found = unsafe { syscall6(MMAP, address, length, protection, flags, fd, offset) };
    if found != address as isize {
        replayed::address_mismatch(address, found);
    }
}

/// Whether the mapping at `start` lies where the fixed address map keeps the runtime's library and data.
pub fn is_runtime_mapping(start: usize) -> bool {
    control::has_environment() && (OWN.contains(&start) || (SCRATCH..relive_heap::RANGE.start).contains(&start))
}
