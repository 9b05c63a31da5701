//! Handles nondeterministic instructions, such as `cpuid` and `rdtsc`, until the preloaded library takes over.
//!
//! The instructions are patched into traps when the loader, the program and the first libraries are mapped. `cpuid` is
//! answered from the session's table, so the loader makes the same choices in a replay as in the recording. Nothing is
//! recorded yet, so `rdtsc` returns a simple counter, which is the same in both.

use crate::arguments::Passed;
use crate::files;
use core::ffi::CStr;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, AtomicU32, AtomicU64, Ordering};
use relive_patch::analysis::functions::File;
use relive_patch::handover::Handover;
use relive_patch::nondet::{self, Kind, NondetResult, PatchedSites, ScanCache, state_masks};
use relive_patch::old_rules;
use relive_sys::abi::cpuid::{enabled_state, live_state, restrict_hwcap2};
use relive_sys::image::address_map::{CONTROL, HANDOVER};
use relive_sys::linux::constants::{READ_WRITE, SIGILL};
use relive_sys::linux::signal::{self, Context, Info};
use relive_sys::linux::syscall::number::MMAP;
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::Quirks;
use relive_trace::control::{CONTROL_MAGIC, Control, ENV_CONTROL, mode};
use relive_trace::layout::FORMAT_VERSION;

/// The increment of the emulated time-stamp counter per read.
const TICK: u64 = 1000;

static CONTROL_BLOCK: AtomicPtr<Control> = AtomicPtr::new(core::ptr::null_mut());

/// The control block, until the runtime takes over.
fn control_block() -> Option<&'static Control> {
    // SAFETY: the pointer is null, or stays mapped for as long as starter code runs.
    unsafe { CONTROL_BLOCK.load(Ordering::Relaxed).as_ref() }
}

static RECORDED_VERSION: AtomicU32 = AtomicU32::new(FORMAT_VERSION);

/// The quirks of the trace's format.
#[inline(always)]
pub(crate) fn quirks() -> Quirks {
    Quirks::of(RECORDED_VERSION.load(Ordering::Relaxed))
}

/// The scan cache that the session's processes share.
const SCAN_CACHE: ScanCache<'static> = ScanCache {
    recall: &|key| control_block()?.nondet_scans.get(key),
    remember: &|key, words| {
        if let Some(control_block) = control_block() {
            control_block.nondet_scans.insert(key, words.iter().copied());
        }
    },
};

/// Enables patching of nondeterministic instructions, if the session has a `cpuid` table.
pub(crate) fn start(passed: &Passed) -> Option<&'static PatchedSites> {
    // SAFETY: environment entries are C strings.
    let mut entries = passed.environment.iter().map(|&entry| unsafe { CStr::from_ptr(entry) }.to_bytes_with_nul());
    let path = entries.find_map(|entry| entry.strip_prefix(ENV_CONTROL.as_bytes())?.strip_prefix(b"="))?;
    let fd = files::open_control(path, syscall::O_RDWR)?;
    let control = map(fd);
    syscall::close(fd);
    let control = control?;
    if control.magic == CONTROL_MAGIC {
        RECORDED_VERSION.store(control.recorded_version, Ordering::Relaxed);
        if !quirks().shows_vdso_getrandom {
            crate::kernel::hide_random(passed);
        }
    }
    let Some(leaves) = cpuid_table(control) else {
        // SAFETY: the block was just mapped, and no reference to it is kept.
        unsafe { syscall::munmap(CONTROL, size_of::<Control>()) };
        return None;
    };
    CONTROL_BLOCK.store(core::ptr::from_ref(control).cast_mut(), Ordering::Relaxed);
    let places = PatchedSites::own()?;
    // SAFETY: the starter has one thread.
    unsafe { places.set_leaves(leaves) };
    if quirks().lacks_processor_state {
        places.leave_lsl_alone();
    }
    if quirks().has_old_patch_rules {
        old_rules::select();
    }
    nondet::install(SIGILL, 0, on_trap).then_some(places)
}

/// The value of `AT_HWCAP2` on the processor that the session's table describes.
pub(crate) fn hwcap2(value: usize) -> usize {
    match control_block().and_then(cpuid_table) {
        Some(leaves) if !quirks().lacks_processor_state => restrict_hwcap2(leaves, value),
        _ => value,
    }
}

/// In a replay, keeps the dynamic loader whose code is at `ranges` from saving registers that the recording lacked.
///
/// # Safety
/// The ranges must be private, executable mappings that have not run yet.
pub(crate) unsafe fn limit_saved_state(ranges: impl Iterator<Item = Range<usize>>) {
    let replay = control_block().filter(|control| control.mode.load(Ordering::Relaxed) == mode::REPLAY);
    // The oldest tables do not say what the recording had.
    let recorded = replay.and_then(cpuid_table).map_or(0, enabled_state);
    if recorded == 0 {
        return;
    }
    let extra = (live_state().unwrap_or(0) & !recorded) as u32;
    if extra != 0 {
        // SAFETY: guaranteed by the caller; only one thread runs.
        ranges.for_each(|range| unsafe { state_masks::remove(&range, extra) });
    }
}

/// The session's `cpuid` table, if it has one and is still running.
fn cpuid_table(control: &'static Control) -> Option<&'static [[u32; 6]]> {
    let leaves = control.cpuid.leaves.get(..control.cpuid.count as usize)?;
    let running = matches!(control.mode.load(Ordering::Relaxed), mode::RECORD | mode::REPLAY);
    (control.magic == CONTROL_MAGIC && running && !leaves.is_empty()).then_some(leaves)
}

fn map(fd: u32) -> Option<&'static Control> {
    /// `MAP_SHARED | MAP_FIXED_NOREPLACE`
    const SHARED_NOREPLACE: usize = 1 | 0x10_0000;
    let bytes = size_of::<Control>();
    if syscall::file_stat(fd)?.size < bytes as u64 {
        return None;
    }
    // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
    let at = unsafe { syscall6(MMAP, CONTROL, bytes, READ_WRITE, SHARED_NOREPLACE, fd as usize, 0) };
    // SAFETY: the mapping is aligned, and its file is and stays long enough. Non-atomic fields are no longer written.
    (at == CONTROL as isize).then(|| unsafe { &*(CONTROL as *const Control) })
}

/// Patches the nondeterministic instructions in newly mapped code.
///
/// # Safety
/// The range must be a private, executable mapping of the file, and no thread may be running it yet.
pub(crate) unsafe fn mapped(places: Option<&PatchedSites>, range: Range<usize>, fd: u32, offset: usize) {
    if let Some(places) = places {
        // SAFETY: guaranteed by the caller; only one thread runs.
        unsafe { nondet::patch(places, &range, &File::open(fd), offset, &SCAN_CACHE) };
    }
}

fn places() -> Option<&'static PatchedSites> {
    // SAFETY: the handover was written before any code was patched.
    unsafe { (*(HANDOVER as *const Handover)).patched_sites }
}

unsafe extern "C" fn on_trap(signal: i32, _info: *mut Info, context: *mut Context) -> usize {
    static TIME: AtomicU64 = AtomicU64::new(0);
    // SAFETY: the kernel passes a valid context.
    let context = unsafe { &mut *context };
    let Some((places, found)) = places().and_then(|places| Some((places, places.at(context.pc())?.0))) else {
        signal::restore_default_action(signal as u32);
        return 0;
    };
    let answer = match found.kind {
        Kind::Time | Kind::TimeAndPlace => NondetResult { value: TIME.fetch_add(TICK, Ordering::Relaxed), more: 0 },
        // Processor 0, as `rdtscp` and `rdpid` say.
        Kind::Limit => NondetResult { value: 0, more: 1 },
        // `rdrand` and `rdseed` may fail, and their callers are prepared for that.
        _ => NondetResult::default(),
    };
    found.emulate(context, answer, places.leaves());
    0
}
