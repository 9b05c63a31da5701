//! Write checksums: the record of each write ends with a checksum of the bytes written, which replay compares.
//!
//! What a program writes follows from its recorded inputs, unless it depends on something that is not recorded, such as
//! unsynchronised variables. Such a replay may match every call and still print something else. The checksum detects
//! that at the first write that differs, whether or not the write is echoed.
//!
//! For a write at an explicit file offset, a mismatch is reported but does not end the replay. Databases write whole
//! log blocks while other threads are still filling the last one, and later write that block again, so the intermediate
//! contents are never read. Replay takes only recorded data from the file, and is unaffected.

use super::{each_buffer, fd_table, writes, writes_at_offset};
use crate::gate::replay::syscalls::{self as replayed, Filler};
use crate::state::control;
use relive_order::ByteChecksum;
use relive_trace::control::flag;

/// The checksum of a write, if it has one. It is stored after the call's outputs.
pub(crate) struct Checksum(Option<u32>);

impl Checksum {
    /// The address and length of the checksum, if the call has one.
    pub(crate) fn range(&self) -> Option<[usize; 2]> {
        self.0.as_ref().map(|value| [core::ptr::from_ref(value).addr(), size_of::<u32>()])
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
    if !writes(number) || result <= 0 {
        return Checksum(None);
    }
    // SAFETY: guaranteed by the caller.
    Checksum(unsafe { value(number, arguments, result) })
}

#[inline(never)]
pub(super) unsafe fn value(number: usize, arguments: &[usize; 6], result: isize) -> Option<u32> {
    // Redacted variables have placeholder values in replay, so the program may print other bytes.
    if control::control_block().redacted_len > 0 {
        return None;
    }
    let mut check = ByteChecksum::new();
    // SAFETY: guaranteed by the caller.
    unsafe {
        each_buffer(number, arguments, result, &mut |address, length| {
            check.add(core::slice::from_raw_parts(address as *const u8, length));
        });
    }
    Some(check.finish())
}

/// Compares the bytes that the program writes with the recorded checksum, if one is left in `filler`.
///
/// # Safety
/// The program's buffers must be readable.
pub(crate) unsafe fn compare(filler: &mut Filler, number: usize, arguments: &[usize; 6], result: isize) {
    if !writes(number) || result <= 0 {
        return;
    }
    let Some(recorded) = filler.word() else {
        return control::control_block().search.has_unchecked_write.store(1, core::sync::atomic::Ordering::Relaxed);
    };
    // A rebuilt program is expected to print differently, and race analysis must continue to find the race that caused
    // the difference.
    if control::has_flag(flag::REBUILT | flag::RACES | flag::RACES_WATCHED) {
        return;
    }
    // SAFETY: guaranteed by the caller.
    let found = unsafe { value(number, arguments, result) };
    if let Some(found) = found.filter(|&found| found != recorded) {
        let passes = writes_at_offset(number) && fd_table::echo_target(arguments[0]).is_none();
        replayed::output_differs(recorded, found, passes);
    }
}
