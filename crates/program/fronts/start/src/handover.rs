//! Builds the handover, the data that the starter leaves for the runtime; see `relive_patch::handover::Handover`.

use crate::arguments::{OPTION_DIGITS, Passed};
use crate::files::{self, RecordedAuxv};
use crate::scratch::need;
use core::ffi::{CStr, c_char};
use relive_patch::handover::Handover;
use relive_sys::image::address_map::{AREA, Break, HANDOVER, Opened};
use relive_sys::linux::constants::{PAGE, PATH_MAX};
use relive_sys::linux::signal::inherited::Inherited;
use relive_trace::control::{ENV_CONTROL, ENV_LINK};

const PRELOAD: &str = "LD_PRELOAD";

/// Whether an environment entry belongs to the session. Its length differs between recording and replay.
pub(crate) fn is_session(entry: &CStr) -> bool {
    [PRELOAD, ENV_CONTROL, ENV_LINK].into_iter().any(|name| is(entry, name))
}

/// Whether an environment entry is `LD_PRELOAD`, which the loader must see.
pub(crate) fn is_preload(entry: &CStr) -> bool {
    is(entry, PRELOAD)
}

fn is(entry: &CStr, name: &str) -> bool {
    entry.to_bytes().strip_prefix(name.as_bytes()).is_some_and(|rest| rest.first() == Some(&b'='))
}

/// Maps and fills the handover, except for the program's path. Also returns the recorded auxiliary vector entries.
///
/// # Safety
/// Call it once.
pub(crate) unsafe fn build(passed: &Passed) -> (&'static mut Handover, RecordedAuxv) {
    // SAFETY: environment entries are C strings.
    let texts = || passed.environment.iter().map(|&entry| unsafe { CStr::from_ptr(entry) });
    let session = || texts().filter(|entry| is_session(entry));
    let kept = || session().chain([passed.starter, passed.options]);
    let bytes: usize = kept().map(|text| text.to_bytes_with_nul().len()).sum();
    need(HANDOVER, (size_of::<Handover>() + PATH_MAX + bytes).next_multiple_of(PAGE), 0);
    let none = core::ptr::null::<c_char>();
    let mut next = HANDOVER + size_of::<Handover>() + PATH_MAX;
    let mut keep = |text: &CStr| {
        let (at, text) = (next as *mut u8, text.to_bytes_with_nul());
        next += text.len();
        // SAFETY: the mapping has room for all the strings, as counted above.
        unsafe { core::ptr::copy_nonoverlapping(text.as_ptr(), at, text.len()) };
        at.cast::<c_char>().cast_const()
    };
    let mut list = [none; 4];
    for (slot, entry) in list[..3].iter_mut().zip(session()) {
        *slot = keep(entry);
    }
    let options = keep(passed.options);
    // Cut off all that follows the random bytes, which programs started by this one must not inherit.
    //
    // SAFETY: the copy has at least that many digits and a NUL.
    unsafe { options.cast_mut().add(OPTION_DIGITS).write(0) };
    if let Some(signals) = passed.signals {
        signals.install();
    }
    let handover = Handover {
        session: list,
        starter: keep(passed.starter),
        options,
        file: file_name(),
        stack: passed.stack,
        lowest: AREA.end,
        end_of_data: Break::FAR,
        opened: Opened::NONE,
        patched_sites: None,
        signals: Inherited::take(),
        needs_replay: passed.needs_replay,
        // SAFETY: this function is called once.
        has_filters: unsafe { crate::seccomp::take_over(passed) },
    };
    // SAFETY: the mapping begins with room for a `Handover`.
    unsafe {
        let slot = HANDOVER as *mut Handover;
        slot.write(handover);
        let recorded_auxv = files::start(&mut *slot);
        (&mut *slot, recorded_auxv)
    }
}

/// The path of the executable that runs.
pub(crate) fn file() -> &'static CStr {
    // SAFETY: the last byte of the path's buffer is always zero.
    unsafe { CStr::from_ptr(file_name()) }
}

/// The address of the buffer for that path, which follows the handover.
fn file_name() -> *const c_char {
    (HANDOVER + size_of::<Handover>()) as *const c_char
}

/// Stores the path of the executable that runs.
pub(crate) fn keep_file(path: &[u8]) {
    let length = path.len().min(PATH_MAX - 1);
    // SAFETY: the buffer has `PATH_MAX` bytes and is zeroed.
    unsafe { core::ptr::copy_nonoverlapping(path.as_ptr(), file_name().cast_mut().cast(), length) };
}
