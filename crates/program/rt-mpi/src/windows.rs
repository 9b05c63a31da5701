//! One-sided communication, in a self-contained trace.
//!
//! Other ranks write into a window without a call of this rank. But a correct program reads what they wrote only after
//! some call that synchronises. So a recording keeps a copy of each window, and stores the differences as results of
//! those calls. It also compares before each call, or it would miss a write that restores what the program has changed.
//!
//! Libraries such as Global Arrays flush after each small access. MPI does not let a flush synchronise a rank's own
//! window, so a flush compares large windows only if it completes the fetch of a flag or a counter. A flush
//! that has nothing to complete can only be a poll for the accesses of other ranks, and compares its own window.

use super::buffers::{self, Span};
use super::call::{self, Call};
use super::library::{Helper, out};
use super::{contained, is_hybrid_format, request_calls, role};
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_mpi_table::{Argument, Class, Output, Start, Window};
use relive_rt::environment::memory::heap;
use relive_sys::linux::constants::PAGE;
use relive_sys::sync::lock::Lock;
use relive_trace::mpi::marks;

/// A window is compared in parts of this size.
const PART_BYTES: usize = 4 * PAGE;
/// A flush compares a window of up to this size in any case.
const SMALL_WINDOW_BYTES: usize = 4096;
/// A window of up to this size is stored when it is created. It may lie on a stack, whose unused bytes can differ in a replay.
const STORED_BYTES_MAX: isize = 16 << 20;
/// A fetch of up to this size may be that of a flag or a counter.
const FLAG_BYTES: usize = 16;

/// Memory that other ranks may write.
#[derive(Debug)]
struct Exposed {
    window: usize,
    address: usize,
    /// What a replay has there, apart from the program's stores since the last comparison.
    copy: Vec<u8>,
    /// `MPI_Win_free` frees it.
    is_of_library: bool,
    /// This rank has begun an access through the window since its last flush of it.
    has_access: bool,
}

/// An access whose result has not been stored yet.
#[derive(Debug)]
struct Fetch {
    window: usize,
    target: i32,
    buffers: Vec<Span>,
}

static EXPOSED: Lock<Vec<Exposed>> = Lock::new(Vec::new());
static FETCHES: Lock<Vec<Fetch>> = Lock::new(Vec::new());
static IS_USED: AtomicBool = AtomicBool::new(false);

/// Why this trace cannot hold a window, if it cannot.
pub(super) fn refusal() -> Option<&'static str> {
    (super::values::is_of_order_trace() || !is_hybrid_format())
        .then_some("one-sided communication needs a new recording without --order-only")
}

/// Carries out a call on the real library.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn carry_out(call: &mut Call<'_>, what: Window) -> i32 {
    // SAFETY: guaranteed by the caller. The outputs are read only after the library has accepted the call.
    unsafe {
        if let Some(why) = refusal() {
            call::refuse(&call.target.entry, why, call.pc);
            return call.real();
        }
        if !IS_USED.swap(true, Relaxed) {
            crate::mark_trace(marks::WINDOWS);
        }
        match what {
            Window::Access { window, target } => return access(call, window, target),
            Window::Free => return free(call),
            Window::Create if call.word(1).cast_signed() > STORED_BYTES_MAX => return create_large(call),
            _ => {}
        }
        let error = call.real();
        match what {
            Window::Test if error == 0 && *call.pointer::<i32>(1) == 0 => call.failed(),
            Window::Test => call.passed(),
            _ if error != 0 => {}
            Window::Create => expose(call, call.library.read_handle(call.word(5)), call.word(0), call.word(1)),
            Window::Allocate => expose(call, call.library.read_handle(call.word(5)), *call.pointer(4), call.word(0)),
            Window::AllocateShared => expose_all_parts(call),
            Window::Attach => expose(call, call.handle(0), call.word(1), call.word(2)),
            Window::Detach => EXPOSED.lock().retain(|it| (it.window, it.address) != (call.handle(0), call.word(1))),
            Window::Complete { window, target } => complete(call, call.handle(window), target.map(|at| call.int(at))),
            Window::GetAttribute if *call.pointer::<i32>(3) != 0 => {
                let value = *call.pointer::<usize>(2);
                if !EXPOSED.lock().iter().any(|it| it.address == value) {
                    contained::store_attribute(call);
                }
            }
            _ => {}
        }
        error
    }
}

/// `MPI_Win_create`. A replay has the program's memory as it was before the call, so only changes need be stored.
unsafe fn create_large(call: &mut Call<'_>) -> i32 {
    let (address, bytes) = (call.word(0), call.word(1));
    let mut copy = alloc::vec![0; bytes];
    // This leaves the pages of the copy untouched where the window has only zeros.
    for (start, part) in (address..).step_by(PART_BYTES).zip(copy.chunks_mut(PART_BYTES)) {
        compare_part(start, part, None);
    }
    // SAFETY: the arguments are those of `MPI_Win_create`, which stores the handle if it succeeds.
    unsafe {
        let error = call.real();
        if error == 0 {
            let window = call.library.read_handle(call.word(5));
            EXPOSED.lock().push(Exposed { window, address, copy, is_of_library: false, has_access: false });
        }
        error
    }
}

/// Stores all of a new window, which other ranks may have written already.
unsafe fn expose(call: &mut Call<'_>, window: usize, address: usize, bytes: usize) {
    if bytes == 0 {
        return;
    }
    // SAFETY: the library has accepted this memory.
    let copy = unsafe { core::slice::from_raw_parts(address as *const u8, bytes) }.to_vec();
    call.changes.push((address, copy.clone()));
    let is_of_library = !matches!(call.target.class(), Class::Window(Window::Create | Window::Attach));
    EXPOSED.lock().push(Exposed { window, address, copy, is_of_library, has_access: false });
}

/// `MPI_Win_shared_query`, with which some libraries show another rank's part of any window that they have allocated.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn query(call: &mut Call<'_>) -> i32 {
    // SAFETY: guaranteed by the caller. A call that has succeeded has written the size and the address.
    unsafe {
        let error = call.real();
        if error == 0 && role().stores() {
            let (window, bytes, address) = (call.handle(0), *call.pointer(2), *call.pointer(4));
            if !EXPOSED.lock().iter().any(|it| (it.window, it.address) == (window, address)) {
                expose(call, window, address, bytes);
            }
        }
        error
    }
}

/// In a shared window the program can read the parts of all ranks.
unsafe fn expose_all_parts(call: &mut Call<'_>) {
    let library = call.library;
    // SAFETY: the arguments are those of `MPI_Win_allocate_shared`, which has succeeded.
    unsafe {
        let window = library.read_handle(call.word(5));
        for rank in 0..library.ask(Helper::CommSize, call.handle(3)) as usize {
            let (mut bytes, mut unit, mut address) = (0usize, 0i32, 0usize);
            if library.call(Helper::SharedQuery, [window, rank, out(&mut bytes), out(&mut unit), out(&mut address)])
                == 0
            {
                expose(call, window, address, bytes);
            }
        }
    }
}

unsafe fn free(call: &mut Call<'_>) -> i32 {
    // SAFETY: the arguments are those of `MPI_Win_free`, which rejects a null pointer.
    unsafe {
        let window = (call.word(0) != 0).then(|| call.library.read_handle(call.word(0)));
        let freed: Vec<_> = EXPOSED.lock().extract_if(.., |it| Some(it.window) == window).collect();
        let error = call.real();
        if error != 0 {
            EXPOSED.lock().extend(freed);
            return error;
        }
        // The call has waited for the accesses of other ranks, and the program may go on using its own memory.
        for mut exposed in freed {
            let range = exposed.address..exposed.address + exposed.copy.len();
            if exposed.is_of_library {
                call.changes.retain(|(address, _)| !range.contains(address));
            } else {
                exposed.compare(&mut call.changes);
            }
        }
        FETCHES.lock().retain(|fetch| Some(fetch.window) != window);
        0
    }
}

unsafe fn access(call: &mut Call<'_>, window: Argument, target: Argument) -> i32 {
    let request = if let [_, Output::Handle(at)] = *call.target.entry.function.outputs { Some(at) } else { None };
    // SAFETY: the arguments are valid for the function.
    unsafe {
        let error = match request {
            Some(at) => request_calls::create(call, at, Start::Immediate),
            None => call.real(),
        };
        if error != 0 || call.int(target) == call.library.abi.proc_null {
            return error;
        }
        let buffers = buffers::of_call(call);
        if !buffers.is_empty() {
            FETCHES.lock().push(Fetch { window: call.handle(window), target: call.int(target), buffers });
        }
    }
    0
}

unsafe fn complete(call: &mut Call<'_>, window: usize, target: Option<i32>) {
    let complete: Vec<_> = FETCHES.lock().extract_if(.., |fetch| fetch.is_completed_by(window, target)).collect();
    for buffer in complete.into_iter().flat_map(|fetch| fetch.buffers) {
        // SAFETY: the program must keep the buffer until this call has returned.
        unsafe { buffer.unchecked().filled(call) };
    }
}

/// Called when a request has filled `buffers`. The program may free them before the window's next synchronisation.
#[inline]
pub(super) fn request_completed(buffers: &[Span]) {
    if IS_USED.load(Relaxed) {
        FETCHES.lock().retain(|fetch| buffers.iter().all(|filled| filled.address != fetch.buffers[0].address));
    }
}

/// When windows are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    Before,
    After,
}

/// Adds to the call's results how the windows have changed, if the call may synchronise.
#[inline]
pub(super) fn compare(call: &mut Call<'_>, moment: Moment) {
    if !IS_USED.load(Relaxed) || !role().stores() {
        return;
    }
    let name = call.target.entry.function.name;
    match call.target.class() {
        Class::Window(Window::Access { window, .. }) => {
            return EXPOSED.lock().iter_mut().for_each(|it| it.has_access |= it.window == call.handle(window));
        }
        Class::Window(Window::GetAttribute) => return,
        // The program may have freed the memory of a window that it has not freed.
        Class::Finalize if name == "Finalize" => EXPOSED.lock().clear(),
        Class::Window(Window::Complete { window, target }) if name.starts_with("Win_flush") => {
            let (window, target) = (call.handle(window), target.map(|at| call.int(at)));
            if moment == Moment::Before {
                call.fetches_flag =
                    FETCHES.lock().iter().any(|it| it.is_completed_by(window, target) && it.is_of_flag());
            }
            for exposed in &mut *EXPOSED.lock() {
                let is_flushed = exposed.window == window;
                if call.fetches_flag || is_flushed && (!exposed.has_access || exposed.copy.len() <= SMALL_WINDOW_BYTES)
                {
                    exposed.compare(&mut call.changes);
                }
                exposed.has_access &= !is_flushed || moment == Moment::Before;
            }
            return;
        }
        _ => {}
    }
    EXPOSED.lock().iter_mut().for_each(|exposed| exposed.compare(&mut call.changes));
}

impl Fetch {
    fn is_completed_by(&self, window: usize, target: Option<i32>) -> bool {
        self.window == window && target.is_none_or(|target| target == self.target)
    }

    fn is_of_flag(&self) -> bool {
        self.buffers.iter().map(Span::bytes).sum::<usize>() <= FLAG_BYTES
    }
}

impl Exposed {
    /// Brings the copy up to date, and appends the words that have changed.
    fn compare(&mut self, changes: &mut Vec<(usize, Vec<u8>)>) {
        for (start, copy) in (self.address..).step_by(PART_BYTES).zip(self.copy.chunks_mut(PART_BYTES)) {
            // SAFETY: the library keeps its own memory until the window is freed.
            if !(self.is_of_library && unsafe { are_equal(start, copy) }) {
                compare_part(start, copy, Some(changes));
            }
        }
    }
}

#[inline(never)]
fn compare_part(start: usize, copy: &mut [u8], changes: Option<&mut Vec<(usize, Vec<u8>)>>) {
    // Other ranks may be writing, and programs free the memory of a window before the window.
    let now = &mut [0; PART_BYTES][..copy.len()];
    let is_readable = relive_rt::state::checked_memory::read(start, now);
    // SAFETY: our own memory.
    if !is_readable || unsafe { are_equal(now.as_ptr().expose_provenance(), copy) } {
        return;
    }
    if let Some(changes) = changes {
        append_changes(start, now, copy, changes);
    }
    copy.copy_from_slice(now);
}

fn append_changes(start: usize, now: &[u8], copy: &[u8], changes: &mut Vec<(usize, Vec<u8>)>) {
    const WORD_BYTES: usize = 8;
    let words = now.chunks(WORD_BYTES).zip(copy.chunks(WORD_BYTES));
    for (address, (word, _)) in (start..).step_by(WORD_BYTES).zip(words).filter(|(_, (new, old))| new != old) {
        match changes.last_mut() {
            Some((first, bytes)) if *first + bytes.len() == address => bytes.extend_from_slice(word),
            _ => changes.push((address, word.to_vec())),
        }
    }
}

/// Whether `copy` is at `address`. The compiler vectorises this loop, unlike the runtime's `memcmp`.
///
/// # Safety
/// That memory must be readable.
unsafe fn are_equal(address: usize, copy: &[u8]) -> bool {
    // SAFETY: guaranteed by the caller. What another rank writes meanwhile is found by a later comparison.
    let now = unsafe { core::slice::from_raw_parts(address as *const u8, copy.len()) };
    now.iter().zip(copy).fold(0, |differing, (new, old)| differing | new ^ old) == 0
}

/// In a replay, maps what is missing of memory that the library gave to the program.
pub(super) fn map(range: Range<usize>) {
    let start = range.start / PAGE * PAGE;
    if !heap::map_placeholder(start, range.end - start) {
        // An earlier window has had some of these pages.
        for page in (start..range.end).step_by(PAGE) {
            heap::map_placeholder(page, PAGE);
        }
    }
}
