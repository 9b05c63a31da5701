//! Write checksums: the record of each write ends with a checksum of the bytes written, which replay compares.
//!
//! What a program writes follows from its recorded inputs, unless it depends on something that is not recorded, such as
//! unsynchronised variables. Such a replay may match every call and still print something else. The checksum detects
//! that at the first write that differs, whether or not the write is echoed.
//!
//! For a write at an explicit file offset, a mismatch is reported but does not end the replay. Databases write whole
//! log blocks while other threads are still filling the last one, and later write that block again, so the intermediate
//! contents are never read. Replay takes only recorded data from the file, and is unaffected.
//!
//! With redacted variables a mismatch does not end the replay either. The program may have encoded or encrypted a value,
//! and the rest of the run is still of use. But the launcher then reports a failure.

use super::redacted::{PLACES_MAX, Place, Places, Substituted, Values};
use super::{call_log, each_buffer, fd_table, writes, writes_at_offset};
use crate::gate::replay::syscalls::{self as replayed, Filler};
use crate::state::control;
use core::mem::MaybeUninit;
use core::sync::atomic::Ordering::Relaxed;
use relive_order::ByteChecksum;
use relive_trace::control::rank::option;
use relive_trace::control::{cause, flag};

/// The checksum of a write, if it has one. It is stored after the call's outputs.
#[repr(C)]
pub(crate) struct Checksum {
    value: u32,
    /// If variables are redacted: the places of their values, and then the number of places.
    places: MaybeUninit<[u32; 2 * PLACES_MAX + 1]>,
    /// How many of the bytes above are stored.
    stored_bytes: usize,
}

impl Checksum {
    /// The address and length of the checksum, if the call has one.
    #[inline(always)]
    pub(crate) fn range(&self) -> Option<[usize; 2]> {
        (self.stored_bytes > 0).then(|| [core::ptr::from_ref(self).expose_provenance(), self.stored_bytes])
    }

    /// Passes the range of the checksum to `visit`, if the call has one.
    pub(crate) fn visit(&self, visit: &mut dyn FnMut(usize, usize)) {
        if let Some([address, length]) = self.range() {
            visit(address, length);
        }
    }
}

/// The checksum of the bytes that a call with this result wrote.
///
/// # Safety
/// The program's buffers must be readable.
#[inline(always)]
pub(crate) unsafe fn check(number: usize, arguments: &[usize; 6], result: isize) -> Checksum {
    let mut checksum = Checksum { value: 0, places: MaybeUninit::uninit(), stored_bytes: 0 };
    if writes(number) && result > 0 {
        // SAFETY: guaranteed by the caller.
        unsafe { Write { number, arguments, result }.fill(&mut checksum) };
    }
    checksum
}

/// The checksum of a write in a trace without redacted variables.
///
/// # Safety
/// The program's buffers must be readable.
pub(super) unsafe fn value(number: usize, arguments: &[usize; 6], result: isize) -> u32 {
    let mut checksum = ByteChecksum::new();
    // SAFETY: guaranteed by the caller.
    unsafe { Write { number, arguments, result }.each(|buffer| checksum.add(buffer)) };
    checksum.finish()
}

/// A call that has written `result` bytes. Its methods are unsafe because its buffers must be readable.
#[derive(Clone, Copy)]
struct Write<'a> {
    number: usize,
    arguments: &'a [usize; 6],
    result: isize,
}

impl Write<'_> {
    unsafe fn each(self, mut visit: impl FnMut(&[u8])) {
        // SAFETY: guaranteed by the caller.
        unsafe {
            each_buffer(self.number, self.arguments, self.result, &mut |address, length| {
                // An empty `iovec` may have a null address.
                visit(if length == 0 { &[] } else { core::slice::from_raw_parts(address as *const u8, length) });
            });
        }
    }

    #[inline(never)]
    unsafe fn fill(self, checksum: &mut Checksum) {
        checksum.stored_bytes = size_of::<u32>();
        let redaction = &control::control_block().redaction;
        if redaction.values_len > 0 {
            let values = Values::new(&redaction.values[..redaction.values_len as usize]);
            let (mut substituted, mut places) = (Substituted::new(), Places::NONE);
            // SAFETY: guaranteed by the caller.
            unsafe { self.each(|buffer| substituted.add_searched(buffer, &values, &mut places)) };
            let used = places.used().as_flattened();
            checksum.places.write([places.count; _])[..used.len()].copy_from_slice(used);
            checksum.stored_bytes = redacted_bytes(places.count);
            if places.count > 0 {
                checksum.value = substituted.finish();
                return;
            }
        }
        // SAFETY: guaranteed by the caller.
        checksum.value = unsafe { value(self.number, self.arguments, self.result) };
    }

    /// The checksum in a replay, if the recording found redacted values at `places`.
    unsafe fn replayed_value(self, places: &[Place]) -> u32 {
        // SAFETY: guaranteed by the caller.
        unsafe {
            if places.is_empty() {
                return value(self.number, self.arguments, self.result);
            }
            let mut substituted = Substituted::new();
            self.each(|buffer| substituted.add_known(buffer, places));
            substituted.finish()
        }
    }
}

/// The size of a checksum with `count` places.
const fn redacted_bytes(count: u32) -> usize {
    2 * size_of::<u32>() + count as usize * size_of::<Place>()
}

/// Whether the record of a call has nothing but a checksum with places, which its length alone does not show.
pub(crate) fn has_only_places(filler: &Filler, number: usize) -> bool {
    writes(number)
        && !control::quirks().lacks_redacted_checksums
        && filler.left().is_multiple_of(size_of::<Place>())
        && filler.last_word().is_some_and(|count| filler.left() == redacted_bytes(count))
}

/// Reads what follows a checksum. Returns `None` if no variables were redacted.
fn read_places(filler: &mut Filler) -> Option<Places> {
    if filler.left() == 0 {
        return None;
    }
    let count = filler.last_word()?.min(PLACES_MAX as u32);
    let mut places = Places { count, ..Places::NONE };
    for word in places.list[..count as usize].as_flattened_mut() {
        *word = filler.word().unwrap_or(0);
    }
    filler.skip(size_of::<u32>());
    Some(places)
}

/// Compares the bytes that the program writes with the recorded checksum, if one is left in `filler`.
///
/// # Safety
/// The program's buffers must be readable.
pub(crate) unsafe fn compare(filler: &mut Filler, number: usize, arguments: &[usize; 6], result: isize) {
    if !writes(number) || result <= 0 {
        return;
    }
    let session = control::control_block();
    let Some(recorded) = filler.word() else { return session.search.has_unchecked_write.store(1, Relaxed) };
    let left = filler.left();
    let places = read_places(filler);
    // A rebuilt program is expected to print differently, and race analysis must continue to find the race that caused
    // the difference.
    if control::has_flag(flag::REBUILT | flag::RACES | flag::RACES_WATCHED) {
        return;
    }
    let write = Write { number, arguments, result };
    // SAFETY: guaranteed by the caller.
    let found = unsafe { write.replayed_value(places.as_ref().map_or(&[], Places::used)) };
    // SAFETY: guaranteed by the caller.
    if found == recorded || unsafe { call_log::accepts_mismatch(filler.record(), number, arguments, found, left) } {
        return;
    }
    if writes_at_offset(number) && fd_table::echo_target(arguments[0]).is_none() {
        replayed::output_differs(recorded, found, cause::NONFATAL_OUTPUT);
    } else if places.is_none() {
        replayed::output_differs(recorded, found, cause::OUTPUT);
    } else if session.rank.options.load(Relaxed) & option::ANY_DATA == 0 {
        replayed::output_differs(recorded, found, cause::REDACTED_OUTPUT);
    }
}
