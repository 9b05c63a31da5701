//! Runs the whole process under the binary translator `relive-dbi`, from the end of relive's constructor on.
//!
//! The rest of the runtime does not know about this. The runtime and the interceptors are translated like the program,
//! and system calls, signals and threads keep their meaning. With race detection on, the tool is the access
//! instrumentation; otherwise there is none. A single thread is translated only on its way to a race under gdb
//! ([`counting`]), and relive's signal handlers do know about that case.

mod call_tool;
pub mod counting;
pub(crate) mod heap_watch;
mod memory;
mod protector;
mod saved;
pub(crate) mod watch_tool;

use crate::state::control::{self, Mode};
use crate::state::parent_link::SessionVariables;
use crate::state::{allocator, log, thread};
use crate::stream::unsupported;
use alloc::boxed::Box;
use call_tool::CallTool;
use core::ops::Range;
use core::ptr::NonNull;
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, Ordering};
use relive_dbi::{
    AREA_BYTES, Emulator, Engine, Error, Host, Kernel, Plain, Protector, Reserve, Scheduler, Tool, read_own_memory,
};
use relive_trace::control::flag;
use watch_tool::WatchTool;

pub use memory::map;

/// How often code had to run natively, and how often a thread was found outside the translator.
static LOST: AtomicU64 = AtomicU64::new(0);
static ESCAPED: AtomicU64 = AtomicU64::new(0);

static SCHEDULER: AtomicPtr<&'static dyn Scheduler> = AtomicPtr::new(core::ptr::null_mut());
static KERNEL: AtomicPtr<&'static dyn Kernel> = AtomicPtr::new(core::ptr::null_mut());
/// The engine of a process under the gdb server.
static WATCHING: AtomicPtr<Engine<Process, WatchTool>> = AtomicPtr::new(core::ptr::null_mut());
/// The engine of a process without a tool.
static PLAIN: AtomicPtr<Engine<Process, Plain>> = AtomicPtr::new(core::ptr::null_mut());
/// The engine of a process whose calls are observed.
static CALLS: AtomicPtr<Engine<Process, CallTool>> = AtomicPtr::new(core::ptr::null_mut());
/// The engine of a process at the syscall level, with whichever tool.
static EMULATOR: AtomicPtr<&'static dyn Emulator> = AtomicPtr::new(core::ptr::null_mut());
static IS_TRANSLATED: AtomicBool = AtomicBool::new(false);

/// This process as the translator's host.
#[derive(Debug)]
pub struct Process;

impl Host for Process {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        read_own_memory(address, into)
    }

    fn is_outside(&self, _address: u64) -> bool {
        false
    }

    fn scheduler(&self) -> Option<&dyn Scheduler> {
        // SAFETY: the pointer is null or was made from a reference that lives for ever.
        unsafe { SCHEDULER.load(Ordering::Relaxed).as_ref() }.copied()
    }

    fn kernel(&self) -> Option<&dyn Kernel> {
        // SAFETY: the pointer is null or was made from a reference that lives for ever.
        unsafe { KERNEL.load(Ordering::Relaxed).as_ref() }.copied()
    }

    fn protector(&self) -> Option<&dyn Protector> {
        // A debugger's checkpoints copy each thread's alternate stack, and a snapshot has the rights of each page.
        let is_serial = self.scheduler().is_some() && !control::has_gdb_server() && !control::takes_snapshots();
        if is_serial { Some(&protector::Serial) } else { None }
    }

    fn thread_memory(&self, reserve: Reserve) -> Option<NonNull<u8>> {
        let start = map(reserve.before + AREA_BYTES + reserve.after)?;
        // SAFETY: the offset is within the mapping, whose parts are multiples of 64 bytes.
        Some(unsafe { start.add(reserve.before) })
    }

    fn open_saved_cache(&self, key: u64) -> Option<u32> {
        saved::open(key ^ u64::from(self.scheduler().is_some_and(Scheduler::has_points_at_stores)))
    }

    fn before_first_translation(&self) {
        memory::place_decoder();
    }

    fn process_ends(&self) {
        process_ends();
    }

    fn around_fork(&self, fork: &mut dyn FnMut()) {
        allocator::around_fork(fork);
    }

    fn escaped(&self, _ip: u64) {
        ESCAPED.fetch_add(1, Ordering::Relaxed);
    }

    fn lost(&self, ip: u64, why: Error) {
        // A jump to non-executable memory ends in the fault that the program would have had anyway.
        if matches!(why, Error::NotExecutable { .. }) {
            return;
        }
        let is_first = LOST.fetch_add(1, Ordering::Relaxed) == 0;
        if control::process_mode() == Mode::Record && self.scheduler().is_some() {
            end_recording(why);
            // At the syscall level the thread's next system call brings it back.
            if self.kernel().is_none() {
                crate::upcalls::leave_scheduler();
            }
        } else if is_first {
            log::line(format_args!("{why}: code at {ip:#x} runs natively"));
        }
    }
}

/// Ends the recording at code that cannot be translated.
fn end_recording(why: Error) {
    if control::mode() != Mode::Record || thread::current_if_known().is_none() {
        return unsupported::on_foreign_thread(0);
    }
    if !unsupported::has_ended() {
        // Only the default leaves the user the choice of a level without the translator.
        let has_choice = Process.kernel().is_none() || control::has_flag(flag::UNTRANSLATED);
        let advice = if has_choice { "; try --level sync" } else { "" };
        log::line(format_args!(
            "recording of process {} ends here: {why}; the program goes on{advice}",
            control::pid()
        ));
    }
    unsupported::cut_here();
}

/// Returns how often code ran natively, and how often a thread was found to have left the translator.
pub fn not_translated() -> [u64; 2] {
    [LOST.load(Ordering::Relaxed), ESCAPED.load(Ordering::Relaxed)]
}

/// True if this process is to be translated. The session decides, or the environment if there is no session.
pub fn is_wanted(link: &SessionVariables) -> bool {
    if control::process_mode() == Mode::Off {
        return link.translate;
    }
    control::has_flag(flag::TRANSLATED) && is_analysed() || control::is_debugged()
}

/// False if the launcher has left this process out of its analysis.
pub(crate) fn is_analysed() -> bool {
    let process = control::process() as usize;
    let unanalysed = control::control_block().scheduler.unanalysed.get(process / 64);
    unanalysed.is_none_or(|bits| bits.load(Ordering::Relaxed) >> (process % 64) & 1 == 0)
}

/// Translates everything that the process runs after this call returns. If there is not enough memory, prints a message
/// and continues natively. `instrument` may begin the translation with an observer's tool.
///
/// # Safety
/// Must be called once, at start-up, while the initial thread is the only thread.
pub unsafe fn begin(dispatched: bool, instrument: impl FnOnce() -> Option<Result<(), Error>>) {
    // SAFETY: the caller guarantees that this is the only thread, at start-up.
    let begun = instrument().unwrap_or_else(|| unsafe { begin_without_detector(dispatched) });
    IS_TRANSLATED.store(begun.is_ok(), Ordering::Relaxed);
    if let Err(why) = begun {
        log::line(format_args!("the process runs natively: {why}"));
    }
}

/// Sets the scheduler of the serial level. Must be called before anything is translated.
pub(crate) fn set_scheduler(scheduler: &'static &'static dyn Scheduler) {
    SCHEDULER.store(core::ptr::from_ref(scheduler).cast_mut(), Ordering::Relaxed);
}

/// Whether this process is translated and has a scheduler.
pub(crate) fn is_scheduled() -> bool {
    IS_TRANSLATED.load(Ordering::Relaxed) && Process.scheduler().is_some()
}

/// Translates everything that the process runs after this call returns, unless it is translated already.
///
/// # Safety
/// The calling thread must be the only one of the process, besides [native ones](relive_dbi::allow_native_threads).
pub(crate) unsafe fn begin_scheduled() -> Result<(), Error> {
    if !IS_TRANSLATED.load(Ordering::Relaxed) {
        // SAFETY: guaranteed by the caller. A recording of the environment dispatches system calls.
        unsafe { begin_without_detector(true) }?;
        IS_TRANSLATED.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// # Safety
/// As for [`begin_scheduled`].
unsafe fn begin_without_detector(dispatched: bool) -> Result<(), Error> {
    // Any process of the session may fork the debugged one, which keeps its engine.
    if !control::has_gdb_server() {
        let engine = engine(Process, Plain)?;
        PLAIN.store(core::ptr::from_ref(engine).cast_mut(), Ordering::Relaxed);
        // SAFETY: guaranteed by the caller.
        return unsafe { engine.begin(dispatched) };
    }
    let engine = engine(Process, WatchTool)?;
    WATCHING.store(core::ptr::from_ref(engine).cast_mut(), Ordering::Relaxed);
    // SAFETY: guaranteed by the caller.
    unsafe { engine.begin(dispatched) }
}

/// Sets what stands in for the kernel at the syscall level. Must be called before a translator is created.
pub(crate) fn set_kernel(kernel: &'static &'static dyn Kernel) {
    KERNEL.store(core::ptr::from_ref(kernel).cast_mut(), Ordering::Relaxed);
}

/// Creates the translator of a process at the syscall level, unless an observer has made an `instrumented` one.
pub(crate) fn create_emulator(instrumented: Option<&'static dyn Emulator>) -> Result<(), Error> {
    let emulator: &dyn Emulator = if let Some(instrumented) = instrumented {
        instrumented
    } else if control::has_gdb_server() {
        let engine = engine(Process, WatchTool)?;
        WATCHING.store(core::ptr::from_ref(engine).cast_mut(), Ordering::Relaxed);
        engine
    } else if crate::upcalls::functions::is_on() {
        let engine = engine(Process, CallTool)?;
        CALLS.store(core::ptr::from_ref(engine).cast_mut(), Ordering::Relaxed);
        engine
    } else {
        let engine = engine(Process, Plain)?;
        PLAIN.store(core::ptr::from_ref(engine).cast_mut(), Ordering::Relaxed);
        engine
    };
    EMULATOR.store(Box::into_raw(Box::new(emulator)), Ordering::Relaxed);
    IS_TRANSLATED.store(true, Ordering::Relaxed);
    Ok(())
}

/// That translator.
pub(crate) fn emulator() -> &'static dyn Emulator {
    // SAFETY: the pointer is null, or a box that is never freed.
    *unsafe { EMULATOR.load(Ordering::Relaxed).as_ref() }.expect("the process has a translator")
}

/// Makes the pages writable that the translator has protected among these bytes. Returns whether there were any.
pub(crate) fn open_protected(address: usize, bytes: usize) -> bool {
    // SAFETY: the pointer is null, or a box that is never freed.
    let emulator = unsafe { EMULATOR.load(Ordering::Relaxed).as_ref() };
    emulator.is_some_and(|it| it.open_protected(&(address as u64..address.saturating_add(bytes) as u64)))
}

/// At the syscall level, discards the translations of bytes that a system call has changed.
pub(crate) fn code_changed(range: &Range<usize>) {
    // SAFETY: the pointer is null, or a box that is never freed.
    let emulator = unsafe { EMULATOR.load(Ordering::Relaxed).as_ref() };
    emulator.inspect(|it| it.code_changed(&(range.start as u64..range.end as u64)));
}

/// Gives back most of the addresses that the translator has reserved, unless a tool needs them.
///
/// # Safety
/// The process is at the syscall level, and its only thread is in the runtime.
///
/// # Errors
/// If there is no memory for the smaller cache. The process cannot go on then.
pub(crate) unsafe fn shrink_cache() -> Result<(), Error> {
    if PLAIN.load(Ordering::Relaxed).is_null() || !memory::can_shrink() {
        return Ok(());
    }
    // SAFETY: guaranteed by the caller. The engine uses its old memory no more.
    unsafe { emulator().move_cache(&|| memory::shrink()) }
}

/// Discards the translations of `range`, unless an observer's tool has made them. Must run natively.
pub(crate) fn flush(range: &Range<u64>) {
    // SAFETY: the pointer is null, or the engine lives for ever.
    unsafe { WATCHING.load(Ordering::Relaxed).as_ref() }.inspect(|engine| _ = engine.flush(range));
    // SAFETY: as above.
    unsafe { CALLS.load(Ordering::Relaxed).as_ref() }.inspect(|engine| _ = engine.flush(range));
    // SAFETY: as above.
    unsafe { PLAIN.load(Ordering::Relaxed).as_ref() }.inspect(|engine| _ = engine.flush(range));
}

/// Whether a recorded program may be able to execute the byte at `address`. Must run natively.
pub(crate) fn may_be_code(address: u64) -> bool {
    // SAFETY: the pointer is null, or the engine lives for ever.
    unsafe { PLAIN.load(Ordering::Relaxed).as_ref() }.is_none_or(|engine| engine.may_be_code(address))
}

/// Called natively just before the process exits.
pub(crate) fn process_ends() {
    // SAFETY: the pointer is null, or the engine lives for ever.
    if let Some(engine) = unsafe { PLAIN.load(Ordering::Relaxed).as_ref() } {
        saved::save(engine);
    }
}

/// The number of threads in the process that the gdb server debugs.
pub(crate) fn watched_threads() -> usize {
    // SAFETY: the pointer is null, or the engine lives for ever.
    unsafe { WATCHING.load(Ordering::Relaxed).as_ref() }.map_or(0, Engine::threads)
}

/// Creates an engine that intercepts system calls and is never freed.
///
/// # Errors
/// If there is not enough memory.
pub fn engine<H: Host, T: Tool>(host: H, tool: T) -> Result<&'static Engine<H, T>, Error> {
    let storage = map(size_of::<Engine<H, T>>()).ok_or(Error::Memory)?.cast::<Engine<H, T>>();
    // SAFETY: the mappings are new and nothing else uses them.
    unsafe {
        let engine = Engine::new(memory::for_engine().ok_or(Error::Memory)?, host, tool)?;
        storage.write(engine.whole_process());
        Ok(storage.as_ref())
    }
}
