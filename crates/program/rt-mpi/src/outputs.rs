//! Finds the memory that a call wrote, by the [`Output`]s in its row of the table.

use super::call::Call;
use super::library::Helper;
use super::{buffers, interpose, role};
use alloc::vec::Vec;
use core::ffi::CStr;
use relive_mpi_table::{Argument, Class, Output};

/// Smaller addresses are constants such as `MPI_UNWEIGHTED`.
const ADDRESS_MIN: usize = 4096;

pub(super) unsafe fn read(call: &Call<'_>, at: Argument, is_wide: bool) -> usize {
    // SAFETY: null, or the program's pointer to a number of this width.
    let number = unsafe {
        if is_wide {
            call.pointer::<i64>(at).as_ref().copied()
        } else {
            call.pointer::<i32>(at).as_ref().map(|&it| it.into())
        }
    };
    number.unwrap_or(0).max(0) as usize
}

/// For each output, the length or position that the call is about to overwrite.
pub(super) unsafe fn before(call: &Call<'_>) -> Vec<usize> {
    // SAFETY: the arguments are valid for the function.
    let value = |output: &Output| unsafe {
        match *output {
            Output::SizedString(_, capacity) => read(call, capacity, false),
            Output::Packed(_, position) => read(call, position, call.target.entry.is_large),
            Output::PackedExternal(_, position) => read(call, position, true),
            _ => 0,
        }
    };
    call.target.entry.function.outputs.iter().map(value).collect()
}

/// Adds the buffers of a call that returned `error` to the checksum, and notes all that it wrote if that is stored.
#[inline]
pub(super) unsafe fn after(call: &mut Call<'_>, error: i32, before: &[usize]) {
    let (function, stores) = (call.target.entry.function, role().stores());
    // The buffers of a request are written when it completes.
    let has_buffers = error == 0 && (matches!(function.class, Class::Blocking) || stores && !call.target.is_counted);
    if !stores && !has_buffers {
        return;
    }
    for (index, output) in function.outputs.iter().enumerate() {
        // SAFETY: the arguments are valid for the function.
        unsafe {
            match output {
                Output::Buffer(buffer) if has_buffers => {
                    // The log does not count a local call, so it has no checksum for one either.
                    let is_counted = call.target.is_counted;
                    for span in buffers::written(call, buffer) {
                        if is_counted { span } else { span.unchecked() }.filled(call);
                    }
                }
                Output::Buffer(_) => {}
                _ if stores => note(call, *output, error, before[index]),
                _ => {}
            }
        }
    }
}

unsafe fn note(call: &mut Call<'_>, output: Output, error: i32, before: usize) {
    let (abi, is_large) = (call.library.abi, call.target.entry.is_large);
    let length = |at| call.int(at).max(0) as usize;
    // SAFETY: the call has written its outputs. After an error only the fixed-size ones are taken to be valid.
    let (at, offset, bytes) = unsafe {
        let string = |at| {
            call.pointer::<u8>(at)
                .as_ref()
                .map_or(0, |text| CStr::from_ptr((&raw const *text).cast()).count_bytes() + 1)
        };
        match output {
            Output::Int(at) => (at, 0, 4),
            Output::Word(at) => (at, 0, 8),
            Output::Count(at) => (at, 0, if is_large { 8 } else { 4 }),
            Output::Handle(at) => (at, 0, abi.handle_bytes),
            Output::Status(at) => (at, 0, abi.status_bytes),
            _ if error != 0 => return,
            Output::String(at) => (at, 0, string(at)),
            Output::StringIf(at, flag) if read(call, flag, false) != 0 => (at, 0, string(at)),
            Output::SizedString(at, _) if before > 0 => (at, 0, string(at).min(before)),
            Output::Weights(at, _) if interpose::is_library(call.word(at)) => return,
            Output::Ints(at, count) | Output::Weights(at, count) => (at, 0, 4 * length(count)),
            Output::Words(at, count) => (at, 0, 8 * length(count)),
            Output::Handles(at, count) => (at, 0, abi.handle_bytes * length(count)),
            Output::Coordinates(at, grid) => {
                (at, 0, 4 * call.library.ask(Helper::CartDimensions, call.handle(grid)) as usize)
            }
            Output::Packed(at, position) => (at, before, read(call, position, is_large).saturating_sub(before)),
            Output::PackedExternal(at, position) => (at, before, read(call, position, true).saturating_sub(before)),
            Output::StringIf(..) | Output::SizedString(..) | Output::Buffer(_) => return,
        }
    };
    if call.word(at) >= ADDRESS_MIN {
        call.wrote(call.word(at) + offset, bytes);
    }
}
