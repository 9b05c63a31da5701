//! The instructions that an order trace needs: reads of the time stamp counter, and the accesses of `omp atomic`.
//!
//! Both run in the stubs of [`atomics`]. An order trace has no handler for traps, so the rare instruction that has no
//! room for a jump, nor padding near it, is left out, and the recording says so. A derived trace intercepts every counter read anyway, and gives the logged values to
//! those that the order trace has patched.

use super::openmp::Atomics;
use super::{Role, holds_order, log, openmp, per_thread, records_order, role, values};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering::Relaxed;
use relive_patch::analysis::functions::{CodeAnalysis, File};
use relive_patch::atomics::effects::{counter_read_length, replace_counter};
use relive_patch::atomics::{self, Hooks, Site, Traps, hops};
use relive_patch::rewrite::saved_regs::SavedRegisters;
use relive_patch::rewrite::taken;
use relive_rt::environment::code::atomics::{ordered, sites};
use relive_rt::state::control;
use relive_sys::abi::tls;
use relive_sys::image::loaded::Module;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::{maps, syscall};
use relive_sys::sync::lock::Lock;
use relive_trace::control::rank::unseen;
use relive_trace::mpi::entry::{CYCLES, Entry};

/// Libraries that use these instructions only for their own waits and statistics.
const UNPATCHED: [&[u8]; 3] = [b"ld-linux", b"libc.so", b"libtbb"];

/// While a trace is derived: the addresses of the counter reads whose values the order trace has.
static LOGGED_READS: Lock<BTreeSet<usize>> = Lock::new(BTreeSet::new());

/// What the hook after an instruction has to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pending {
    #[default]
    Nothing,
    LogCounter,
    CompleteOperation,
}

/// Patches modules of the program that have just been loaded.
pub(super) fn patch(mut modules: Vec<&Module>) {
    modules.retain(|module| !UNPATCHED.iter().any(|name| module.name().starts_with(name)));
    if modules.is_empty() {
        return;
    }
    // The kernel knows which file is mapped, which in a replay may be the trace's copy.
    let mut mappings = Vec::new();
    maps::each_file_of_code(|range, offset, path| {
        if let Some(module) = modules.iter().find(|module| module.range().contains(&range.start)) {
            mappings.push((range, offset, path.to_vec(), openmp::atomics_of(module)));
        }
    });
    for (range, offset, path, wanted) in mappings {
        if let Ok(descriptor) = u32::try_from(syscall::open(&path, syscall::O_RDONLY)) {
            openmp::unordered::atomics_of(&path, patch_mapping(&range, &File::open(descriptor), offset, wanted));
            syscall::close(descriptor);
        }
    }
}

/// Returns one of [`unseen`].
fn patch_mapping(range: &Range<usize>, file: &File, offset: usize, wanted: Atomics) -> u32 {
    let range = file.clip_to_file(range, offset);
    let Some(code) = file.bytes().get(offset..offset + range.len()) else { return unseen::NONE };
    let moves = match wanted {
        Atomics::Constructs => ordered(file.bytes(), file.descriptor(), offset..offset + code.len()),
        Atomics::Instructions | Atomics::Nothing => Vec::new(),
    };
    let variant = [u64::MAX, wanted as u64].into_iter().chain(moves.iter().map(|&at| at as u64));
    let mut found = sites::cached(file, code, offset, variant, || find(file, code, offset, wanted, &moves));
    let is_atomic = |site: &Site| counter_read_length(&code[site.offset as usize..]).is_none();
    let short: Vec<Site> = found.extract_if(.., |site| site.window[1] == 0).filter(is_atomic).collect();
    let hops = if wanted == Atomics::Constructs { hops_for(&short, file, code, offset) } else { Vec::new() };
    let is_found = |&at: &usize| found.iter().chain(&short).any(|site| site.offset as usize == at);
    let mut is_whole = moves.iter().all(is_found) && hops.len() == short.len();
    atomics::forget(&range);
    if !control::has_environment() {
        // The runtime does not see `munmap` then, and an earlier module may have had these addresses.
        taken::forget(&range);
    }
    if role().is_contained() {
        found = without_counter_reads(&found, code, &range);
        found.extend(hops.iter().map(|hop| hop.site));
        found.sort_unstable_by_key(|site| site.offset);
    } else {
        patch_hops(&hops, range.start, code);
    }
    // SAFETY: the module is new, so at most its constructors have run. The loader's section excludes other callers.
    let patched =
        unsafe { atomics::patch_sites(range.start, code, &found, sites::traps(), Hooks::Full([before, after])) };
    is_whole &= patched.jumps == found.len();
    match control::control_block().rank.unseen_atomics.swap(unseen::NONE, Relaxed) {
        unseen::NONE if wanted == Atomics::Constructs && !is_whole => unseen::NOT_PATCHED,
        reason => reason,
    }
}

/// The sites in `code`, which starts at `offset` of the file. `moves` are the offsets of plain accesses in it.
fn find(file: &File, code: &[u8], offset: usize, wanted: Atomics, moves: &[usize]) -> Vec<Site> {
    let known = &mut CodeAnalysis::of(file);
    let mut found = Vec::new();
    atomics::find_counter_reads(code, offset, known, |site| found.push(site));
    if wanted != Atomics::Nothing {
        atomics::find(code, offset, known, |site| found.push(site));
        atomics::at(code, offset, known, moves.iter().copied(), |site| found.push(site));
    }
    found = sites::with_safe_windows(found, code, offset, known);
    if wanted == Atomics::Constructs {
        // A site that has just lost its window may still be reached from the stub of the one before it.
        if found.iter().any(|site| site.window[1] == 0) {
            found = sites::with_safe_windows(found, code, offset, known);
        }
        hops::separate_unreached(code, &mut found);
    }
    found
}

/// A site without a window, and the offset of the padding through which it reaches its stub.
struct Hop {
    site: Site,
    padding: usize,
}

fn hops_for(sites: &[Site], file: &File, code: &[u8], offset: usize) -> Vec<Hop> {
    let mut found: Vec<Hop> = Vec::new();
    let mut known = None;
    for &site in sites {
        let known = known.get_or_insert_with(|| CodeAnalysis::of(file));
        let is_free = |place| found.iter().all(|hop| hop.padding != place);
        found.extend(hops::padding_near(code, offset, known, site, is_free).map(|padding| Hop { site, padding }));
    }
    found
}

fn patch_hops(all: &[Hop], start: usize, code: &[u8]) {
    let sites: Vec<Site> = all.iter().map(|hop| hop.site).collect();
    // SAFETY: as for the other sites. No trap stays, and each has padding of its own.
    unsafe {
        let traps = atomics::patch_sites(start, code, &sites, Traps::IfNeeded, Hooks::Full([before, after])).traps;
        let replaced =
            all.iter().filter_map(|hop| hops::replace_trap(start + hop.site.offset as usize, start + hop.padding));
        assert_eq!(replaced.count(), traps, "what could be made a trap can be made a jump");
    }
}

/// Moves the counter reads to [`LOGGED_READS`]. The sites that shared a jump with one become traps.
fn without_counter_reads(all: &[Site], code: &[u8], range: &Range<usize>) -> Vec<Site> {
    let is_read = |site: &Site| counter_read_length(&code[site.offset as usize..]).is_some();
    let mut logged = LOGGED_READS.lock();
    logged.retain(|address| !range.contains(address));
    let mut rest = Vec::new();
    for chain in all.chunk_by(|_, next| next.covered) {
        for site in chain {
            if is_read(site) {
                logged.insert(range.start + site.offset as usize);
            } else {
                rest.push(if chain.iter().any(is_read) { site.as_trap() } else { *site });
            }
        }
    }
    rest
}

/// Frees the lock in a fork child.
///
/// # Safety
/// Only in a fork child while it has one thread.
pub(super) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { LOGGED_READS.reset_after_fork() };
}

unsafe extern "C" fn before(saved: *mut SavedRegisters) {
    // SAFETY: the stub passes the registers that it saved.
    let saved = unsafe { &*saved };
    if role().is_contained() {
        tls::set::<{ tls::ATOMIC_LOCK }>(0);
        // The scheduler makes no switch between here and the instruction, so nothing has to follow that.
        return runtime_stack::with(|| openmp::before_serial_instruction(saved));
    }
    // The stub clears the lock that this word points to, and calls `after` only if there is none. The word itself
    // serves as a lock that nobody needs.
    let own_word = tls::thread_pointer().wrapping_add_signed(tls::offset::<{ tls::ATOMIC_LOCK }>());
    tls::set::<{ tls::ATOMIC_LOCK }>(own_word);
    let pending = match counter_read_length(atomics::code(saved)) {
        Some(_) if values::is_logged() => Pending::LogCounter,
        Some(_) => Pending::Nothing,
        None => openmp::before_instruction(saved),
    };
    if pending != Pending::Nothing {
        per_thread().pending.set(pending);
        tls::set::<{ tls::ATOMIC_LOCK }>(0);
    }
}

unsafe extern "C" fn after(saved: *mut SavedRegisters) {
    let Some(state) = super::known_state() else { return };
    match state.pending.take() {
        Pending::Nothing => {}
        // SAFETY: the stub passes the registers that it saved.
        Pending::LogCounter => replace_counter(unsafe { &mut *saved }, logged_counter),
        Pending::CompleteOperation => openmp::after_instruction(),
    }
}

/// Logs a value of the counter, or replaces it by the logged one.
///
/// A loop that waits for another thread may read the counter more or less often in a replay. The log skips the values
/// that are left over, and a further read goes on from the last logged value.
fn logged_counter(real: u64) -> u64 {
    if records_order() {
        log::append(&Entry::Number { series: CYCLES, value: real as i64 });
        return real;
    }
    if let Some(logged) = log::take_cycles() {
        per_thread().counter_offset.set((logged as u64).wrapping_sub(real));
    }
    real.wrapping_add(per_thread().counter_offset.get())
}

/// The value that a self-contained recording stores for the instruction at `pc`, whose real result is `real`.
#[inline]
pub(crate) fn guided_counter(real: u64, pc: impl FnOnce() -> Option<usize>) -> u64 {
    // LLVM's OpenMP runtime reads the counter while it waits.
    let is_in_log = |pc| if holds_order() { !openmp::is_in_llvm(pc) } else { LOGGED_READS.lock().contains(&pc) };
    let has_log = role() == Role::Derive || role() == Role::RecordContained && holds_order();
    let is_logged = has_log && values::is_logged() && pc().is_some_and(is_in_log);
    if is_logged { logged_counter(real) } else { real }
}
