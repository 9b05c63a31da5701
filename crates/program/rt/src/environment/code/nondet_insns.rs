//! Nondeterministic instructions: those that read the time stamp counter, random numbers or the CPU's identity.
//!
//! They are patched into traps (`nondet`), and once this library is loaded most of the traps become jumps.
//! `cpuid` and `xgetbv` are answered from the session's table. The other results are stored in the thread's stream like
//! emulated system calls, and replay reads them from there.
//!
//! Where instruction boundaries are unknown, `rdtsc` is also trapped with `PR_SET_TSC`; see [`jit`].

use super::{atomics, faults, jit, relocated};
use crate::environment::dispatch::active_thread;
use crate::environment::ordering::timed_waits;
use crate::gate::replay::{self, syscalls as replayed};
use crate::gate::steering::steering;
use crate::scheduler;
use crate::scheduler::inputs;
use crate::state::control::{self, Mode};
use crate::state::log;
use crate::stream::writer;
use crate::upcalls;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicPtr, Ordering};
use relive_patch::analysis::functions::{CodeAnalysis, File};
use relive_patch::atomics::stub_for_trap;
use relive_patch::handover::Handover;
use relive_patch::nondet::jumps::{self, lazy_binding};
use relive_patch::nondet::{self, Kind, NondetInsn, NondetResult, PatchedSites, ScanCache, tsc_trap};
use relive_patch::rewrite::saved_regs::{RegisterAccess, SavedRegisters};
use relive_patch::rewrite::taken;
use relive_sys::abi::cpuid::Leaf;
use relive_sys::image::address_map::CONTROL;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::{PATH_MAX, SIGILL, SIGSEGV};
use relive_sys::linux::signal::{Context, Info};
use relive_sys::linux::{maps, syscall};
use relive_trace::control::{Control, flag};
use relive_trace::record::instruction;
use relive_trace::script::source;

/// The process's table of patched instructions; null if they are not patched.
static PLACES: AtomicPtr<PatchedSites> = AtomicPtr::new(core::ptr::null_mut());

/// The session's scan cache for these instructions.
pub(crate) const SCAN_CACHE: ScanCache<'static> = ScanCache {
    recall: &|key| control::control_block().nondet_scans.get(key),
    remember: &|key, words| control::control_block().nondet_scans.insert(key, words.iter().copied()),
};

fn places() -> Option<&'static PatchedSites> {
    // SAFETY: the pointer is null or refers to memory that is never unmapped.
    unsafe { PLACES.load(Ordering::Acquire).as_ref() }
}

/// Whether nondeterministic instructions are intercepted.
pub(crate) fn is_on() -> bool {
    places().is_some()
}

/// Installs [`on_fault`] as the kernel's handler of `signal`, with these flags from the program's action.
pub(crate) fn install(signal: u32, flags: usize) {
    nondet::install(signal, flags as u64, on_fault);
}

/// Takes over from the stage-0 loader, and patches the code that is already mapped.
pub(crate) fn start(handover: Option<&Handover>) {
    if handover.is_some() {
        // SAFETY: this is the stage-0 loader's mapping of the control block, and no references into it remain.
        unsafe { syscall::munmap(CONTROL, size_of::<Control>()) };
    }
    let leaves = leaves();
    if leaves.is_empty() {
        return;
    }
    let Some(places) = PatchedSites::own() else { return };
    // SAFETY: the process has one thread.
    unsafe { places.set_leaves(leaves) };
    if control::quirks().lacks_processor_state {
        places.leave_lsl_alone();
    }
    PLACES.store(core::ptr::from_ref(places).cast_mut(), Ordering::Release);
    install(SIGILL, 0);
    let patched = handover.is_some_and(|handover| handover.patched_sites.is_some());
    let is_writable = maps::each_file_of_code(|range, offset, path| {
        if nondet::is_loader(path) {
            // SAFETY: the range is the dynamic loader's code, and the process's only thread is running this function.
            unsafe { lazy_binding::wipe(&range) };
        }
        if patched && !atomics::are_ordered() && !places.has_recorded(&range) {
            return;
        }
        let fd = syscall::open(path, syscall::O_RDONLY);
        if fd >= 0 {
            let file = File::open(fd as u32);
            // SAFETY: the range is code of this file, and the process's only thread is running this function.
            unsafe {
                if !patched {
                    nondet::patch(places, &range, &file, offset, &SCAN_CACHE);
                    places.mark_taken(&range);
                }
                make_jumps(places, &range, &file, offset);
            }
            drop(file);
            syscall::close(fd as u32);
        }
    });
    if is_writable || places.unsure_tsc() > 0 {
        jit::start_tsc_trap();
    }
    handle_overflow(places);
}

/// Falls back on the processor's trap for `rdtsc` if the table of patched instructions is full.
fn handle_overflow(places: &PatchedSites) {
    static IS_REPORTED: AtomicBool = AtomicBool::new(false);
    if !places.has_overflowed() || control::quirks().has_old_patch_rules {
        return;
    }
    jit::start_tsc_trap();
    if control::process_mode() == Mode::Record && !IS_REPORTED.swap(true, Ordering::Relaxed) {
        log::line(format_args!(
            "the program has too many instructions like rdtsc and rdrand to patch them all, and of the rest only rdtsc is \
             recorded; if the replay diverges, record with --level syscall"
        ));
    }
}

/// Patches the atomics, and turns traps into jumps, except under a debugger, whose breakpoints may lie in the windows.
///
/// # Safety
/// As for [`jumps::upgrade_traps`].
unsafe fn make_jumps(places: &PatchedSites, range: &Range<usize>, file: &File, offset: usize) {
    // A window may take in an access that is to be ordered, unless that has been patched before.
    let are_atomics_first = !control::quirks().has_exclusive_atomics;
    // SAFETY: guaranteed by the caller.
    unsafe {
        if are_atomics_first {
            atomics::patch(range, file, offset);
        }
        if !control::has_flag(flag::DEBUGGER) {
            jumps::upgrade_traps(places, range, file, offset, &SCAN_CACHE, on_jump);
        }
        if !are_atomics_first {
            atomics::patch(range, file, offset);
        }
    }
}

/// Patches code that was just mapped from a file: its nondeterministic instructions, system calls and atomics.
///
/// # Safety
/// No thread may be running the code yet, and calls of this function must not overlap.
pub(crate) unsafe fn mapped(range: &Range<usize>, fd: u32, offset: usize) {
    let Some(places) = places() else {
        scheduler::note_library(range);
        // SAFETY: guaranteed by the caller.
        return unsafe { upcalls::untranslated::traps::mapped(range, fd, offset) };
    };
    unmapped(range);
    scheduler::note_code(range, syscall::path_of(fd, &mut [0; PATH_MAX]).unwrap_or_default());
    let file = File::open(fd);
    let range = &file.clip_to_file(range, offset);
    let mut known = CodeAnalysis::of(&file);
    let known = |_, at: usize| known.with_opcode(offset + at).from(offset);
    // SAFETY: guaranteed by the caller.
    unsafe {
        if nondet::patch(places, range, &file, offset, &SCAN_CACHE).unsure_tsc > 0 {
            jit::start_tsc_trap();
        }
        places.mark_taken(range);
        handle_overflow(places);
        super::syscall_sites::patch_syscalls(range, Some(fd), offset, known);
        make_jumps(places, range, &file, offset);
    }
}

/// Forgets the patches in `range`, which was unmapped or replaced.
pub(crate) fn unmapped(range: &Range<usize>) {
    taken::forget(range);
    if let Some(places) = places() {
        places.forget(range);
        jumps::forget(range);
        atomics::forget(range);
    }
}

/// Updates the table after `mremap` moved `range` to `to`.
pub(crate) fn moved(range: &Range<usize>, to: usize) {
    if let Some(places) = places() {
        places.follow(range, to);
    }
}

/// Handles a signal that an instruction raised. Returns the program's handler to run next, or 0.
pub(crate) unsafe extern "C" fn on_fault(signal: i32, info: *mut Info, context: *mut Context) -> usize {
    // SAFETY: the arguments are forwarded unchanged.
    runtime_stack::with(|| unsafe { handle_fault(signal as u32, info, context) })
}

unsafe fn handle_fault(signal: u32, info: *mut Info, context: *mut Context) -> usize {
    // SAFETY: the kernel passed this `siginfo_t` and `ucontext_t` to the handler.
    let (info, context) = unsafe { (&mut *info, &mut *context) };
    crate::tools::dbi::counting::in_handler(info, context, info.code > 0);
    if signal == SIGILL
        && info.code > 0
        && let Some(stub) = stub_for_trap(context.pc())
    {
        context.set_pc(stub);
        return 0;
    }
    let found = match signal {
        SIGILL if info.code > 0 => {
            places().and_then(|places| places.at(context.pc())).or_else(|| translated(context.pc()))
        }
        SIGSEGV if tsc_trap::is_on() => {
            // SAFETY: as above.
            unsafe { tsc_trap::faulting_instruction(info, context) }.map(|found| (found, true))
        }
        _ => None,
    };
    let Some((found, wanted)) = found else {
        relocated::translate_to_original(info, context);
        return faults::forward_to_program(signal, info, context);
    };
    if wanted {
        let pc = context.pc();
        // SAFETY: the kernel has saved the vector registers in the signal frame.
        unsafe { emulate(found, context, Some(pc)) };
    } else {
        // SAFETY: there is no image.
        let found = if found.kind == Kind::Limit { unsafe { found.with_input(context, 0, leaves()) } } else { found };
        found.emulate(context, found.execute(), leaves());
    }
    0
}

/// Records or replays the instruction at which `context` has stopped, and moves on to the next.
///
/// # Safety
/// The image of the vector registers that `context` names must be readable.
pub(crate) unsafe fn emulate(found: NondetInsn, context: &mut Context, pc: Option<usize>) {
    let vectors = context.vectors_address();
    // SAFETY: guaranteed by the caller.
    let found = unsafe { with_input(found, context, vectors) };
    found.emulate(context, answer(&found, || pc), leaves());
}

/// [`NondetInsn::with_input`], unless the trace is too old to have the results that depend on an input.
unsafe fn with_input(found: NondetInsn, registers: &mut impl RegisterAccess, vectors: u64) -> NondetInsn {
    if control::quirks().lacks_processor_state {
        return found;
    }
    // SAFETY: guaranteed by the caller.
    unsafe { found.with_input(registers, vectors, leaves()) }
}

/// The instruction at `pc`, if the translator has made it trap, and whether its result is recorded.
fn translated(pc: usize) -> Option<(NondetInsn, bool)> {
    let mut code = [0; 16];
    let length = crate::tools::dbi::is_scheduled().then(|| relive_dbi::read_own_memory(pc as u64, &mut code))?;
    // A replay under the race detector is translated before the process comes under the scheduler.
    let is_serial = crate::state::thread::current_if_known().is_some_and(|thread| thread.serial.is_on());
    let found = NondetInsn::at(&code[..length])?;
    Some((found, is_serial || tsc_trap::is_on() && matches!(found.kind, Kind::Time | Kind::TimeAndPlace)))
}

fn leaves() -> &'static [Leaf] {
    let table = &control::control_block().cpuid;
    table.leaves.get(..table.count as usize).unwrap_or(&[])
}

/// The handler of instructions that were patched into jumps.
unsafe extern "C" fn on_jump(saved: *mut SavedRegisters) {
    runtime_stack::with(|| {
        // SAFETY: the stub passes the registers that it saved.
        let saved = unsafe { &mut *saved };
        // SAFETY: there is no image.
        let found = unsafe { with_input(saved.nondet_insn(), saved, 0) };
        let answer = answer(&found, || saved.nondet_pc());
        found.write_result(saved, answer, leaves());
    });
}

/// The instruction's result: the real value, which is recorded, or in replay the recorded value.
pub(crate) fn answer(found: &NondetInsn, pc: impl Fn() -> Option<usize>) -> NondetResult {
    let number = match found.kind {
        // Answered from the table.
        Kind::Processor | Kind::State => return NondetResult::default(),
        Kind::StateInUse => instruction::XGETBV,
        Kind::Limit => instruction::LSL,
        Kind::Time => instruction::RDTSC,
        Kind::TimeAndPlace => instruction::RDTSCP,
        Kind::Place => instruction::RDPID,
        Kind::Random => instruction::RDRAND,
        Kind::Seed => instruction::RDSEED,
    };
    let number = usize::from(number);
    let Some(thread) = active_thread() else { return found.execute() };
    if control::mode() == Mode::Replay {
        let taken = replayed::take(number);
        let mut answer = NondetResult { value: taken.result as u64, more: 0 };
        let mut filler = taken.filler();
        // SAFETY: the destination is a field of a local.
        unsafe { filler.fill((&raw mut answer.more).addr(), size_of::<u32>()) };
        filler.finish(number);
        // As after a system call, start the delivery of any asynchronous signal that interrupted the user code that
        // follows.
        replay::deliver_async();
        replayed::publish_if_done();
        return answer;
    }
    let mut answer = found.execute();
    if !matches!(found.kind, Kind::StateInUse | Kind::Limit) {
        answer.value = steering().counter(answer.value, &pc);
    }
    match found.kind {
        Kind::Time | Kind::TimeAndPlace => {
            answer.value = inputs::exchange_for_instruction(source::TIME_STAMP, answer.value);
            // A thread that spins until the counter has advanced would use up that time within one slice, with a
            // record for each read, while the thread that it waits for cannot run.
            scheduler::outside::polled();
        }
        Kind::Random | Kind::Seed => answer.value = inputs::exchange_for_instruction(source::RANDOM, answer.value),
        _ => {}
    }
    let more = (&raw const answer.more).addr();
    // SAFETY: the data is a field of a local.
    unsafe { writer::append_syscall(thread, number, answer.value as isize, &|visit| visit(more, size_of::<u32>())) };
    timed_waits::note_clock_read(thread, number);
    answer
}
