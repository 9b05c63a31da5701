//! Models libc functions as a whole, at their return, instead of instrumenting their accesses. This covers functions
//! that read whole vectors beyond the requested bytes, and functions that copy byte by byte.
//!
//! A function's accesses are derived from its arguments, its result and the contents of memory at its return. The
//! functions are looked up once. The translator asks whether one starts at an address when it translates that address.

mod formats;
mod numbers;
mod shapes;
mod table;

use alloc::vec::Vec;
use core::cell::Cell;
use core::ffi::CStr;
use core::ops::Range;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_accesses::{Kind, TrackedCall, TrackedFunction};
use relive_dbi::read_own_memory;
use relive_rt::state::level::is_syscall_level;
use relive_sys::image::real_symbol::glibc_minor;
use relive_sys::linux::constants::PAGE_U64;
use relive_sys::linux::maps;
use relive_sys::linux::signal::is_own_code;
use relive_sys::sync::lock::Lock;
use relive_trace::races::UNOBSERVED_FUNCTIONS;
use shapes::{Memory, ReturnedCall};
use table::{ROWS, UNMODELLED_ALIASES};

struct Known {
    /// The address range of libc's code.
    library: Range<u64>,
    /// Each function's address and number: an index into `ROWS`, or beyond that into [`UNOBSERVED_FUNCTIONS`].
    functions: Vec<(u64, u32)>,
}

static KNOWN: Lock<Known> = Lock::new(Known { library: 0..0, functions: Vec::new() });

/// The number of calls whose accesses could be derived only in part.
static UNCLEAR: AtomicU64 = AtomicU64::new(0);
/// The number of calls that did not return normally.
static LEFT: AtomicU64 = AtomicU64::new(0);
/// The number of calls of each of [`UNOBSERVED_FUNCTIONS`].
static UNMODELLED_CALLS: [AtomicU64; UNOBSERVED_FUNCTIONS.len()] =
    [const { AtomicU64::new(0) }; UNOBSERVED_FUNCTIONS.len()];

/// The names of the modelled functions.
pub(super) fn names() -> impl Iterator<Item = &'static CStr> {
    ROWS.iter().flat_map(|row| row.names.iter().copied()).filter(|name| exists(name))
}

/// True if this glibc has the function. A failing `dlsym` would allocate from the replayed program's heap.
fn exists(name: &CStr) -> bool {
    is_syscall_level() || table::added_in(name) <= glibc_minor()
}

/// Looks the functions up, once, before anything is instrumented.
pub(super) fn look_up() {
    let mut known = KNOWN.lock();
    let exit = crate::libc::address(c"exit") as usize;
    maps::each_file_of_code(|range, _, _| {
        if range.contains(&exit) {
            known.library = crate::libc::static_code().start.max(range.start as u64)..range.end as u64;
        }
    });
    let rows = ROWS.iter().zip(0..).flat_map(|(row, number)| row.names.iter().map(move |&name| (name, number)));
    let unmodelled = UNOBSERVED_FUNCTIONS.iter().copied().zip(ROWS.len() as u32..);
    let aliases = UNMODELLED_ALIASES.iter().filter_map(|&(alias, name)| {
        unmodelled.clone().find(|&(known, _)| known == name).map(|(_, number)| (alias, number))
    });
    let named = rows.chain(unmodelled.clone()).chain(aliases).filter(|(name, _)| exists(name));
    let found = crate::libc::addresses(named).into_iter();
    // A program may define its own version, which is instrumented like its other code.
    let mut found: Vec<_> = found.filter(|(address, _)| known.library.contains(address)).collect();
    found.sort_unstable();
    found.dedup();
    // Drop an address that matches two different rows, since its behaviour is ambiguous.
    let is_one = |at: usize| found.iter().filter(|(address, _)| *address == found[at].0).count() == 1;
    known.functions = (0..found.len()).filter(|&at| is_one(at)).map(|at| found[at]).collect();
}

/// The modelled or counted function that starts at `ip`, if any.
pub(super) fn followed(ip: u64) -> Option<TrackedFunction> {
    let known = KNOWN.lock();
    let at = known.functions.binary_search_by_key(&ip, |function| function.0).ok()?;
    let number = known.functions[at].1;
    let row = ROWS.get(number as usize);
    Some(TrackedFunction {
        number,
        arguments: row.map_or(0, |row| row.arguments),
        list: row.and_then(table::Row::list),
        // A function without a model may use the vector registers.
        floating: row.is_none_or(|row| row.floating),
    })
}

/// The address range of libc's code.
pub(super) fn library() -> Range<u64> {
    KNOWN.lock().library.clone()
}

/// Increments a counter, unless there is no other thread to race with.
fn count(counted: &AtomicU64) {
    if !crate::has_one_thread() {
        counted.fetch_add(1, Ordering::Relaxed);
    }
}

/// Reports the accesses of a call that is returning.
pub(super) fn returned(call: &TrackedCall, touch: &mut dyn FnMut(Range<u64>, Kind)) {
    let memory = OwnMemory(Cell::new([0; 2]));
    let by_interceptors = memory.number(call.stack, 8).is_none_or(|caller| is_own_code(caller as usize));
    let Some(row) = ROWS.get(call.number as usize) else {
        return UNMODELLED_CALLS.get(call.number as usize - ROWS.len()).into_iter().for_each(count);
    };
    let mut done = ReturnedCall { call, unit: row.unit, memory: &memory, touch };
    if by_interceptors && !row.by_interceptors || !done.succeeded(row.success) {
        return;
    }
    // Report each effect, even if others cannot be derived.
    let unclear = row.effects.iter().filter(|&&effect| done.log_effect(effect).is_err()).count();
    if unclear > 0 {
        count(&UNCLEAR);
    }
}

/// Counts a call that was left without a normal return.
pub(super) fn left() {
    count(&LEFT);
}

/// Returns the counts of calls that were not fully modelled: partly derived, left abnormally, and per entry of
/// [`UNOBSERVED_FUNCTIONS`].
pub(super) fn unmodelled_calls() -> (u64, u64, impl Iterator<Item = u64>) {
    let counted = |count: &AtomicU64| count.load(Ordering::Relaxed);
    (counted(&UNCLEAR), counted(&LEFT), UNMODELLED_CALLS.iter().map(counted))
}

/// Reads this process's memory, caching two pages that are known to be readable.
struct OwnMemory(Cell<[u64; 2]>);

impl OwnMemory {
    fn mark_readable(&self, page: u64) {
        let [_, last] = self.0.get();
        self.0.set([last, page]);
    }
}

impl Memory for OwnMemory {
    fn byte(&self, address: u64) -> Option<u8> {
        // A scan enters a new page at its first byte, so that is the only byte to probe.
        if address.is_multiple_of(PAGE_U64) && !self.0.get().contains(&(address / PAGE_U64)) {
            if read_own_memory(address, &mut [0]) == 0 {
                return None;
            }
            self.mark_readable(address / PAGE_U64);
        }
        // SAFETY: by the trait's contract, the function read this byte or the one before it. That byte is on the same
        // page, unless the kernel has just read this one. A program that unmaps the page meanwhile does so while its
        // own call is using it.
        Some(unsafe { core::ptr::with_exposed_provenance::<u8>(address as usize).read_volatile() })
    }

    fn begins(&self, address: u64) {
        if address >= PAGE_U64 {
            self.mark_readable(address / PAGE_U64);
        }
    }
}

#[cfg(test)]
mod fixture;

#[cfg(test)]
mod tests {
    use super::table::ROWS;
    use super::{exists, followed, library, look_up};
    use relive_sys::image::real_symbol::next_symbol;

    #[test]
    fn each_function_of_the_table_is_found_as_its_row() {
        look_up();
        assert!(!library().is_empty());
        for (row, number) in ROWS.iter().zip(0..) {
            for name in row.names.iter().filter(|name| exists(name)) {
                // For some functions this is the IFUNC variant selected for this processor.
                let address = next_symbol(name, None) as u64;
                assert_eq!(followed(address).map(|function| function.number), Some(number), "{name:?}");
            }
        }
        assert_eq!(followed(library().start), None);
    }
}
