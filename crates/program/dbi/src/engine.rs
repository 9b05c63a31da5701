//! The engine: the translator's shared state and its dispatcher. A process has one engine, which all threads use.
//!
//! Threads run in the cache and enter the dispatcher when they take an unlinked exit, or reach an instruction that is
//! passed to the host or the tool. One lock protects the cache. That is enough because code is translated once, after
//! which threads rarely enter the dispatcher.

mod own_host;

use crate::cache::{Cache, Memory, Sources};
use crate::clean_call::{CleanCall, XsaveLayout};
use crate::context_switch::kernel_boundary::SYSCALL_RETURNED;
use crate::context_switch::{self, kernel_boundary};
use crate::error::Error;
use crate::host::{EventAction, Host};
use crate::layout::Rights;
use crate::memory::{RemoteToolMemory, ToolMemory};
use crate::process::emulation::interrupts::FAULTED;
use crate::process::emulation::untranslated::INTERRUPTED;
use crate::process::protection::REOPENED;
use crate::process::{Process, SYSCALL_BYTES};
use crate::routine::{CLEAN_CALL, CLEAN_CALL_GENERAL, CLEAN_CALL_LIGHT, CLEAN_CALL_SSE};
use crate::spill_area::{AREA_BYTES, Area, Context};
use crate::stubs::{INDIRECT, INDIRECT_GUARDED};
use crate::tool::Tool;
use crate::translate::{BlockExit, ExitKind, Prologue};
use core::ops::Range;
use core::ptr::NonNull;
use core::sync::atomic::{AtomicUsize, Ordering};
use own_host::EngineHost;
use relive_sys::sync::lock::Lock;

/// A binary translator and its code cache.
pub struct Engine<H, T> {
    pub(crate) host: H,
    pub(crate) tool: T,
    pub(crate) cache: Lock<Cache>,
    /// The cache's address range, readable without the lock.
    range: Range<u64>,
    resume: u64,
    /// Number of threads that may be in the cache.
    pub(crate) threads: AtomicUsize,
    /// Number of those that have [released](Self::release_cache) it.
    pub(crate) released: AtomicUsize,
    pub(crate) vector_mask: u32,
    xsave_layout: XsaveLayout,
    /// Whether the whole process is translated, so that system calls are intercepted.
    pub(crate) is_whole_process: bool,
    pub(crate) process: Process,
}

/// How a thread has come to an address of the program.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Arrival {
    /// The dispatcher sends it there.
    Dispatcher,
    /// Through the exit with this number.
    Exit(u32),
    /// By an indirect branch, which has found no pad of this kind.
    Lookup(Prologue),
}

/// Statistics of the code cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Bytes of code.
    pub code_bytes: usize,
    /// Number of blocks, including flushed ones.
    pub blocks: usize,
    /// How many times the cache filled up and was emptied.
    pub emptied: u64,
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Creates a translator with an empty cache.
    ///
    /// Before the first translation iced allocates its tables and two vectors from the global allocator. Afterwards it
    /// allocates nothing, unless an instruction has more operands than those vectors hold.
    ///
    /// # Safety
    /// `memory` meets the requirements on its fields and is never used for anything else.
    ///
    /// # Errors
    /// If the memory has the wrong size, or the processor lacks `xsave`.
    pub unsafe fn new(memory: Memory, host: H, tool: T) -> Result<Self, Error> {
        let vector_mask = context_switch::vector_mask().ok_or(Error::NoVectorState)?;
        let start = memory.code.as_ptr().addr() as u64;
        // SAFETY: guaranteed by the caller.
        let mut cache = unsafe { Cache::new(memory, &host, &tool)? };
        let resume = cache.stubs.resume;
        // It must not happen in a signal handler. Under a kernel none of those translates.
        if host.kernel().is_none() {
            cache.prepare(&host);
        }
        let range = start..start + memory.code_bytes as u64;
        Ok(Self {
            host,
            tool,
            cache: Lock::new(cache),
            range,
            resume,
            threads: AtomicUsize::new(0),
            released: AtomicUsize::new(0),
            vector_mask,
            is_whole_process: false,
            process: Process::new(),
            xsave_layout: XsaveLayout::of_processor(),
        })
    }

    /// Switches the engine to whole-process translation, which [`Self::begin`] then starts.
    #[must_use]
    pub fn whole_process(mut self) -> Self {
        self.is_whole_process = true;
        self
    }

    /// Initialises the fixed fields of a spill area.
    ///
    /// # Safety
    /// `area` points to [`AREA_BYTES`] bytes of zeroed memory, aligned to 64, that the caller owns.
    pub(crate) unsafe fn prepare_area(&self, area: *mut Area) {
        // SAFETY: guaranteed by the caller, and zero is valid for every field.
        let words = unsafe { &mut *area };
        words.self_pointer = area;
        words.leave = context_switch::leave();
        words.leave_light = kernel_boundary::leave_light();
        words.stack = area.addr() + AREA_BYTES;
        words.serve = Self::serve_area as *const () as usize;
        words.arrived = Self::arrived as *const () as usize;
        words.take_signal = Self::take_signal as *const () as usize;
        words.start_thread = Self::start_thread as *const () as usize;
        words.progress.allow(u64::MAX);
        words.resume = self.resume;
        words.around_wait = Some(Self::around_wait);
        words.die = Self::die as *const () as usize;
        words.engine = core::ptr::from_ref(self).cast();
        words.vector_mask = self.vector_mask;
    }

    /// Returns the host.
    pub fn host(&self) -> &H {
        &self.host
    }

    /// Returns the tool.
    pub fn tool(&self) -> &T {
        &self.tool
    }

    /// Returns the calling thread's tool memory, for use by code that runs outside the cache.
    ///
    /// # Safety
    /// The calling thread is attached to this engine, and nothing else uses its tool memory while the result exists.
    pub unsafe fn tool_memory(&self) -> ToolMemory<'_> {
        // SAFETY: the thread is attached, so the tool's reserve surrounds its spill area.
        unsafe { ToolMemory::new(NonNull::new_unchecked(context_switch::area().cast()), self.tool.reserve()) }
    }

    /// The number of threads that may be in the cache.
    pub fn threads(&self) -> usize {
        self.threads.load(Ordering::Acquire)
    }

    /// Returns a handle through which other threads can read the calling thread's tool memory while it keeps running.
    ///
    /// # Safety
    /// The calling thread is attached to this engine, which translates the whole process.
    pub unsafe fn remote_tool_memory(&self) -> RemoteToolMemory {
        // SAFETY: as in `tool_memory`. In whole-process translation, spill areas are never unmapped.
        unsafe { RemoteToolMemory::new(NonNull::new_unchecked(context_switch::area().cast()), self.tool.reserve()) }
    }

    /// Lets the tool initialise its memory for a new thread.
    ///
    /// # Safety
    /// `memory` is an initialised spill area, surrounded by the tool's reserve, that nothing else uses.
    pub(crate) unsafe fn attach_tool(&self, memory: NonNull<u8>) {
        // SAFETY: guaranteed by the caller.
        self.tool.attach(&mut unsafe { ToolMemory::new(memory, self.tool.reserve()) });
    }

    /// Returns the registers with which the calling thread left the cache.
    ///
    /// # Safety
    /// The thread is attached to this engine and is outside the cache: in a [`native_stub`](crate::native) call, or in
    /// a hook of the host or the tool.
    pub unsafe fn context(&self) -> Context {
        // SAFETY: guaranteed by the caller.
        unsafe { (*context_switch::area()).context }
    }

    /// Returns the address to which native code can jump instead of executing `ret`, with the same registers. Its
    /// caller then continues under translation.
    ///
    /// Only attached threads may jump there.
    pub fn resume(&self) -> u64 {
        self.resume
    }

    /// Whether `address` is in the cache.
    pub fn contains(&self, address: u64) -> bool {
        self.range.contains(&address)
    }

    /// Returns statistics of the cache.
    pub fn usage(&self) -> Usage {
        let cache = self.cache.lock();
        Usage { code_bytes: cache.used(), blocks: cache.block_count(), emptied: cache.emptied }
    }

    /// Discards the translations of `range`, whose code is about to change, be unmapped or be translated differently.
    /// Returns the number of flushed blocks. A thread that is inside one of them runs it to its end.
    pub fn flush(&self, range: &Range<u64>) -> usize {
        self.cache.lock().flush_for_good(range)
    }

    /// Switches the tool to `view`, an arbitrary number for one way of instrumenting the program. Blocks of other views
    /// whose start address satisfies `varies` are suspended until their view is set again. Returns the number of newly
    /// suspended blocks.
    ///
    /// A thread that is inside one of them runs it to its end.
    pub fn set_view(&self, view: u8, varies: impl FnMut(u64) -> bool) -> usize {
        self.cache.lock().set_view(view, varies)
    }

    /// Declares that code in `range` may change without a call to [`Self::flush`]. From now on, blocks from that range
    /// compare their program bytes every time before they run.
    pub fn watch(&self, range: &Range<u64>) {
        let mut cache = self.cache.lock();
        cache.flush(range);
        cache.layout.map(range, Rights::UNKNOWN, true);
    }

    /// Runs `fork` under the cache lock, so that the child gets a consistent cache and a free lock. `fork` returns true
    /// in the child, where the calling thread is the only one. Returns the result of `fork`.
    pub fn around_fork(&self, fork: impl FnOnce() -> bool) -> bool {
        let cache = self.cache.lock();
        let child = fork();
        if child {
            self.threads.store(1, Ordering::Release);
        }
        drop(cache);
        child
    }

    /// Converts the registers of a thread that a signal interrupted in the cache to the program's registers between two
    /// of its instructions. `context.ip` changes from a cache address to a program address. Dead registers may hold any
    /// value. Returns `false` and changes nothing if `context.ip` is not code in the cache.
    ///
    /// A signal handler calls this with its own thread's registers.
    ///
    /// # Safety
    /// The calling thread is attached to this engine.
    pub unsafe fn recover(&self, context: &mut Context) -> bool {
        // This cannot deadlock: a thread that was interrupted while holding the lock was not in the cache.
        // SAFETY: the thread is attached, so its spill area exists, and no other thread writes to it.
        let area = unsafe { &*context_switch::area() };
        let ticks = self.contains(context.ip).then(|| self.cache.lock().restore(context, area)).flatten();
        if ticks == Some(true) {
            self.complete_tick(area, context.ip);
        }
        ticks.is_some()
    }

    /// Whether the code at `ip` runs natively.
    pub(crate) fn is_outside(&self, ip: u64) -> bool {
        ip == context_switch::returned() || self.host.is_outside(ip)
    }

    fn sources(&self) -> Sources<'_, EngineHost<'_, H, T>, T> {
        Sources { host: EngineHost(self), tool: &self.tool, is_whole_process: self.is_whole_process }
    }

    /// Sets the target of the calling thread's spill area so that it continues at the program address `ip`. Returns
    /// whether its ticks count there.
    pub(crate) fn find(&self, area: &mut Area, ip: u64, from: Arrival) -> bool {
        area.context.ip = ip;
        if self.runs_untranslated() {
            area.target = ip;
            return true;
        }
        let found = self.with_room(area, |cache, was_emptied| {
            self.translated(cache, ip, if was_emptied { Arrival::Dispatcher } else { from })
        });
        let (target, is_counted) = found.unwrap_or_else(|why| {
            self.host.lost(ip, why);
            (ip, false)
        });
        area.target = target;
        if area.context.flags & Context::TRAP_FLAG != 0 && self.host.kernel().is_some() {
            self.find_step(area, ip);
        }
        is_counted
    }

    /// Like [`Self::find`], for a block of only the instruction at `ip`. Returns `false` if there can be none.
    pub(crate) fn find_step(&self, area: &mut Area, ip: u64) -> bool {
        let found = self.with_room(area, |cache, _| cache.step(&self.sources(), ip));
        found.map(|step| area.target = step.body).is_ok()
    }

    /// Returns the address, in the cache or in native code, at which a thread continues for `ip`, and whether that code
    /// is counted.
    fn translated(&self, cache: &mut Cache, ip: u64, from: Arrival) -> Result<(u64, bool), Error> {
        if self.is_outside(ip) {
            if let Arrival::Lookup(prologue) = from {
                cache.add_native_pad(ip, prologue)?;
            }
            return Ok((ip, false));
        }
        let (sources, is_suspended) = (&self.sources(), self.is_suspended());
        let entry = match from {
            Arrival::Dispatcher => cache.enter(sources, ip, is_suspended)?,
            Arrival::Exit(exit) => cache.follow(sources, exit, is_suspended)?,
            Arrival::Lookup(prologue) => cache.look_up(sources, ip, prologue, is_suspended)?,
        };
        Ok((entry.body, entry.is_counted))
    }

    /// The dispatcher: handles the exit that is recorded in the thread's spill area.
    fn serve(&self, area: &mut Area) {
        if area.exit == CLEAN_CALL_SSE {
            area.target = area.back;
            // SAFETY: the area belongs to the calling thread.
            return self.tool.quick_call(&unsafe { ToolMemory::new(NonNull::from(area).cast(), self.tool.reserve()) });
        }
        if matches!(area.exit, INDIRECT | INDIRECT_GUARDED) {
            let prologue = if area.exit == INDIRECT { Prologue::Pad } else { Prologue::GuardedPad };
            return self.arrive(area, area.target, Arrival::Lookup(prologue), true);
        }
        if area.exit == FAULTED {
            return self.serve_fault(area);
        }
        if area.exit == INTERRUPTED {
            return self.serve_interruption(area);
        }
        if area.exit == REOPENED {
            return self.repeat_write(area);
        }
        if area.exit == SYSCALL_RETURNED {
            // A signal may arrive before the thread is back in the cache, and then finds this context.
            area.context.ip += SYSCALL_BYTES;
            area.target = self.report_syscall(area, false);
            self.claim_cache(area, area.context.ip);
            return;
        }
        if area.exit == CLEAN_CALL_LIGHT {
            area.target = area.back;
            let context = Context { ip: area.back, ..area.context };
            return self.clean_call(area, context);
        }
        if matches!(area.exit, CLEAN_CALL | CLEAN_CALL_GENERAL) {
            let mut context = Context { ip: area.back, ..area.context };
            let found = self.cache.lock().restore(&mut context, area);
            assert!(found.is_some(), "a tool routine's return address must be in a block");
            area.target = area.back;
            return self.clean_call(area, context);
        }
        let number = area.exit;
        let (out, code) = {
            let cache = self.cache.lock();
            let out = cache.exit(number).expect("the exit that the thread took exists");
            (out, cache.code_of(number))
        };
        let in_block = |offset: u32| code + u64::from(offset);
        match out.kind {
            ExitKind::CleanCall(back) => {
                area.target = in_block(back);
                self.clean_call(area, Context { ip: out.ip, ..area.context });
            }
            ExitKind::Changed(at) => self.restart_block(area, in_block(at) - 1, Some(number)),
            ExitKind::Stop(at) => self.restart_block(area, in_block(at) - 1, None),
            ExitKind::Report(at) => self.report_check(area, in_block(at) - 1),
            ExitKind::Point(back) => self.reach_point(area, out.ip, in_block(back)),
            ExitKind::Event(back) => self.event(area, &out, in_block(back)),
            ExitKind::Far(_) => self.far_branch(area, out.ip),
            ExitKind::SystemCall(back) => self.system_call(area, &out, in_block(back)),
            ExitKind::Block(_) | ExitKind::Native => self.arrive(area, out.target, Arrival::Exit(number), out.ticks),
        }
    }

    /// Passes the instruction at exit `out` to the host. `back` is the address of its copy.
    fn event(&self, area: &mut Area, out: &BlockExit, back: u64) {
        area.context.ip = out.ip;
        if self.host.kernel().is_some() {
            if !self.move_flags(area, out, back) {
                self.emulate(area, false, |kernel, context| kernel.instruction(context));
            }
            return;
        }
        match self.host.event(&mut area.context) {
            EventAction::Execute => area.target = back,
            EventAction::Skip => _ = self.find(area, out.target, Arrival::Dispatcher),
            EventAction::Resume => {
                let ip = area.context.ip;
                self.find(area, ip, Arrival::Dispatcher);
            }
            EventAction::Leave => area.target = area.context.ip,
        }
    }

    /// Handles a tick or a self-check that left the cache at address `pc`. Restores the registers that it spilled and
    /// looks the block up again. `changed` is the exit of a failed self-check, whose block is flushed first.
    fn restart_block(&self, area: &mut Area, pc: u64, changed: Option<u32>) {
        let mut context = Context { ip: pc, ..area.context };
        {
            let mut cache = self.cache.lock();
            let found = cache.restore(&mut context, area);
            assert!(found.is_some(), "no register state recorded for an exit before a block's first instruction");
            if let Some(exit) = changed {
                cache.flush_changed(exit);
                // A single step checks its code before its instruction.
                area.is_trap_due = false;
            }
        }
        area.context = context;
        self.arrive(area, context.ip, Arrival::Dispatcher, false);
    }

    /// Handles a self-check that left the cache at address `pc` to report itself. The scheduler sees nothing of that.
    fn report_check(&self, area: &mut Area, pc: u64) {
        area.context.ip = pc;
        let mut context = area.context;
        assert!(self.cache.lock().restore(&mut context, area).is_some(), "no register state recorded for a report");
        area.context = context;
        self.count_checks(area, context.ip);
        self.find(area, context.ip, Arrival::Dispatcher);
    }

    /// Makes a clean call to the tool.
    fn clean_call(&self, area: &mut Area, context: Context) {
        let (is_counted, is_stepping) = (self.is_counted_now(context.ip), area.is_stepping);
        let area_pointer = NonNull::from(&mut *area);
        // SAFETY: the area belongs to the calling thread, and the tool's memory does not overlap the vector state.
        let (memory, vectors) =
            unsafe { (ToolMemory::new(area_pointer.cast(), self.tool.reserve()), &(*area_pointer.as_ptr()).vectors) };
        let mut call = CleanCall {
            context,
            vectors,
            xsave_layout: self.xsave_layout,
            memory,
            is_counted,
            is_stepping,
            wants_stop: false,
        };
        self.tool.clean_call(&mut call);
        if call.wants_stop {
            area.context = context;
            self.reach_point(area, context.ip, area.target);
        }
    }

    /// Entry to the dispatcher. `relive_dbi_leave` calls it on the translator stack.
    pub(crate) unsafe extern "C" fn serve_area(area: *mut Area) {
        // SAFETY: the area comes from gs, so it belongs to this thread. It points to its engine, which outlives it.
        let (area, engine) = unsafe { (&mut *area, &*(*area).engine.cast::<Self>()) };
        // SAFETY: a block belongs to the area's thread.
        unsafe {
            let block = area.block.as_ref();
            if let Some(block) = block {
                block.program_fs.set(block.enter());
                area.show_trap_flag();
            }
            engine.serve(area);
            engine.update_signal_stack(area);
            crate::process::signals::order_deferred(area);
            if let Some(block) = block {
                area.hide_trap_flag();
                engine.watch_untranslated(area);
                block.leave();
            }
        }
    }
}
