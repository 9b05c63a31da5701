//! Shared mappings that `mremap` extends over more of their file. The new part is recorded like a new mapping, in a
//! [`GROWN`] record with an event on the file.

use super::{About, clock, fill_pieces, find, identity, map_pool};
use crate::environment::memory::address_space::AddressSpace;
use crate::environment::memory::copies::Mapping;
use crate::environment::memory::pieces::{self, Pieces};
use crate::environment::memory::{CONTENTS_MAX, changes, refuse};
use crate::gate::record;
use crate::gate::replay::{self, syscalls as replayed};
use crate::state::object_clock::{Internal, internal};
use crate::state::shared_mappings::SLOT_BYTES;
use crate::state::thread::Thread;
use crate::stream::writer;
use relive_order::Kind;
use relive_sys::linux::constants::{MAP_SHARED, PROT_READ};
use relive_sys::linux::syscall::number::MMAP;
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::record::GROWN;

/// Records `part`, by which a shared mapping has just grown.
#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
pub(in crate::environment::memory) fn record(thread: &Thread, space: &mut AddressSpace, part: &Mapping) {
    // Programs often close the descriptor. What their file has gained since then, a replay writes by itself.
    let is_open = identity(part.fd) == Some(part.file);
    let size = if is_open { syscall::file_size(part.fd).unwrap_or(part.size) } else { part.size };
    let held = (size as usize).saturating_sub(part.offset).min(part.end - part.start);
    if held == 0 {
        return;
    }
    let mut pieces = pieces::hold(space);
    // SAFETY: a new mapping, at an address of the kernel's choice. The program's own may be inaccessible.
    let own = is_open.then(|| unsafe { syscall6(MMAP, 0, held, PROT_READ, MAP_SHARED, part.fd as usize, part.offset) });
    let own = own.and_then(|address| usize::try_from(address).ok());
    if own.is_some() {
        pieces.find(part.fd, part.offset as u64, held);
    } else {
        pieces.add(0..changes::readable_end(&(part.start..part.start + held)) - part.start);
    }
    let about = About { identity: part.file, end: (part.offset + held) as u64 };
    // SAFETY: the pieces are readable, and the lock keeps other threads from unmapping them.
    unsafe {
        store(thread, &about, part.offset, &pieces, own.unwrap_or(part.start));
        own.inspect(|&address| syscall::munmap(address, held));
    }
}

/// Writes the record and takes the event.
///
/// # Safety
/// The pieces must be readable at `contents`.
unsafe fn store(thread: &Thread, about: &About, offset: usize, pieces: &Pieces, contents: usize) {
    if pieces.stored_bytes() >= CONTENTS_MAX || about.end > SLOT_BYTES {
        return refuse(thread, "a file mapping with 4 GiB of data or more, which is too large to record");
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        writer::append_syscall(thread, GROWN.into(), offset as isize, &|visit| {
            visit(core::ptr::from_ref(about).addr(), size_of::<About>());
            pieces.visit(contents, visit);
        });
    }
    record::shared_no_signals(&clock(about.identity).clock, Kind::LibcCall);
    // As for `mmap`, replay holds the address-space lock until the file's event is complete.
    record::raise(&internal(Internal::Memory).clock);
}

/// Fills in the file's slot from the [`GROWN`] record that is next.
#[inline(never)]
pub(in crate::environment::memory) fn replay() {
    let taken = replayed::take(GROWN.into());
    let (mut filler, offset) = (taken.filler().as_new(), taken.result as u64);
    let about = About::read_from(&mut filler);
    replay::enter(Kind::LibcCall, 0);
    // The program's own mapping may be read-only.
    let length = about.end.saturating_sub(offset) as usize;
    let Some((index, file)) = find(about.identity) else { replayed::diverge(GROWN.into()) };
    let Some(window) = map_pool(index, offset, length) else { replayed::diverge(GROWN.into()) };
    // SAFETY: the window was just mapped, and nothing else refers to it.
    unsafe {
        fill_pieces(window, &(offset..about.end), (index, file), &mut filler);
        syscall::munmap(window, length);
    }
    filler.finish(GROWN.into());
    replay::leave(Kind::LibcCall, &[clock(about.identity)], false);
}
