//! Whole-process translation: all of the process's code runs in the cache.
//!
//! Only the kernel can take a thread out of the cache unnoticed: it starts threads and signal handlers at given
//! addresses, and after a handler it resumes at the address in the signal frame. So every system call is intercepted
//! before it is made (see [`syscalls`]):
//!
//! - A new thread starts after its `clone` with a spill area of its own (see [`threads`]).
//! - The translator installs its own signal handler, which puts the program's state into the frame and enters the
//!   program's handler under translation. The return from the handler stays translated as well (see [`signals`]).
//! - Blocks are flushed when their code is unmapped or its protection changes, and code that can change without a
//!   system call is tracked (see [`mappings`]).
//!
//! Preloaded libraries, including the one that contains this code, are translated like the rest, so their callbacks and
//! returns need no special care. Only the translator itself runs natively, on the translator stack. A signal that
//! arrives then is deferred: all signals are blocked, the signal is queued again, and the mask is restored when the
//! program continues.
//!
//! If a thread does leave the cache, for untranslatable code, that is counted. Translation resumes at the next signal,
//! new thread or [`native`] call.

pub(crate) mod emulation;
mod mappings;
pub(crate) mod native_threads;
pub(crate) mod protection;
pub(crate) mod requeue;
pub(crate) mod signals;
mod syscalls;
mod threads;
mod tracing;

pub(crate) use syscalls::SYSCALL_BYTES;
pub use syscalls::native;

use crate::context_switch::{self, kernel_boundary};
use crate::engine::{Arrival, Engine};
use crate::error::Error;
use crate::host::Host;
use crate::schedule::Scheduler;
use crate::spill_area::Area;
use crate::tool::Tool;
use core::ptr::NonNull;
use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;

/// Size of an array indexed by signal number, 1 to 64.
const SIGNALS: usize = 65;

/// The engine's state for whole-process translation.
pub(crate) struct Process {
    /// The program's handler for each signal.
    handlers: [AtomicUsize; SIGNALS],
    /// Bit `n - 1` is set if the program installed the handler for signal `n` with `SA_SIGINFO`.
    wants_siginfo: AtomicU64,
    /// Whether the translator's handlers are installed in place of the program's.
    has_handlers: AtomicBool,
    /// The list of all spill areas.
    areas: Lock<Areas>,
    protection: protection::Protection,
}

pub(crate) struct Areas(*mut Area);

// SAFETY: areas are never freed, and their shared fields are accessed only under the lock.
unsafe impl Send for Areas {}

impl Process {
    pub(crate) fn new() -> Self {
        Self {
            handlers: [const { AtomicUsize::new(0) }; SIGNALS],
            wants_siginfo: AtomicU64::new(0),
            has_handlers: AtomicBool::new(false),
            areas: Lock::new(Areas(core::ptr::null_mut())),
            protection: protection::Protection::default(),
        }
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Starts whole-process translation. Once this returns, the calling thread, all later threads and all signal
    /// handlers run translated.
    ///
    /// `dispatched` says whether Syscall User Dispatch is already enabled for this thread.
    ///
    /// # Safety
    /// The engine is in whole-process mode ([`Self::whole_process`]), and the process has one thread.
    ///
    /// # Errors
    /// If there is no memory for the spill area, or the kernel refuses to set gs.
    pub unsafe fn begin(&'static self, dispatched: bool) -> Result<(), Error> {
        self.attach_caller(dispatched)?;
        self.interpose_handlers();
        self.check_existing_stack();
        self.load_mappings();
        // SAFETY: no thread has entered the cache. The spill area is attached and fully initialised.
        unsafe {
            self.load_saved_cache();
            kernel_boundary::begin(Self::begin_area);
        }
        Ok(())
    }

    /// Starts translating only the calling thread, from the return of this call until the host answers
    /// [`Leave`](crate::EventAction::Leave). Signal handlers start natively, and code that is not
    /// [watched](Self::watch) is assumed not to change.
    ///
    /// # Safety
    /// The engine is in whole-process mode ([`Self::whole_process`]). The thread leaves the cache before it creates a
    /// thread or a process. A signal handler calls [`Self::take_handler`] before it inspects the interrupted context.
    ///
    /// # Errors
    /// As for [`Self::begin`].
    pub unsafe fn begin_single_thread(&'static self, dispatched: bool) -> Result<(), Error> {
        self.attach_caller(dispatched)?;
        // SAFETY: the spill area is attached and fully initialised.
        unsafe { kernel_boundary::begin(Self::begin_area) };
        Ok(())
    }

    /// Replaces the cache by that of an earlier process, if the host has one.
    ///
    /// # Safety
    /// No thread is in the cache or will return to an address in it.
    unsafe fn load_saved_cache(&self) {
        let mut cache = self.cache.lock();
        // The suspend word's offset depends on the thread-local variables of the program.
        let suspend_word = self.host.scheduler().and_then(Scheduler::suspend_word).unwrap_or(0);
        let key = syscall::combine_key(cache.key(), suspend_word.cast_unsigned().into());
        if let Some(fd) = self.host.open_saved_cache(key) {
            cache.prepare(&self.host);
            // SAFETY: guaranteed by the caller, and the host vouches for the file.
            unsafe {
                if cache.block_count() > 0 {
                    cache.empty();
                }
                cache.load(&self.host, fd);
            }
            syscall::close(fd);
        }
    }

    /// Whether the program may be able to execute the byte at `address`.
    pub fn may_be_code(&self, address: u64) -> bool {
        self.cache.lock().layout.code_kind(address).is_some()
    }

    /// The number of blocks that have come from a saved cache, and that of the blocks of files that it has lacked.
    pub fn loaded_and_new_blocks(&self) -> [usize; 2] {
        self.cache.lock().loaded_and_new()
    }

    /// Writes the cache to the empty file `fd`, for [`Host::open_saved_cache`]. Returns `false` if that fails or would take more
    /// than `bytes_max` bytes, or if the scheduler has chosen instructions of its own, which another run would not.
    pub fn save_cache(&self, fd: u32, bytes_max: usize) -> bool {
        let has_named = self.host.scheduler().is_some_and(|scheduler| scheduler.names_instructions(&(0..u64::MAX)));
        !has_named && self.cache.lock().save(&self.host, fd, bytes_max)
    }

    fn attach_caller(&self, dispatched: bool) -> Result<(), Error> {
        let area = self.new_area().ok_or(Error::NoThreadArea)?;
        // SAFETY: the area belongs to this thread from here on.
        unsafe { ((*area).tid, (*area).dispatched) = (syscall::gettid(), dispatched) };
        if !context_switch::attach(area) {
            return Err(Error::NoThreadArea);
        }
        self.threads.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }

    unsafe extern "C" fn begin_area(area: *mut Area) {
        // SAFETY: as in `serve_area`.
        let (area, engine) = unsafe { (&mut *area, &*(*area).engine.cast::<Self>()) };
        let ip = area.context.ip;
        engine.find(area, ip, Arrival::Dispatcher);
    }

    /// Returns a spill area for a new thread, reusing that of an exited thread if possible.
    fn new_area(&self) -> Option<*mut Area> {
        let mut areas = self.process.areas.lock();
        let (pid, mut at) = (syscall::getpid(), areas.0);
        while !at.is_null() {
            // SAFETY: areas are never freed, and a thread does not write to its area after setting `ending`.
            unsafe {
                let gone = (*at).ending != 0 && ((*at).tid == 0 || !syscall::thread_exists(pid, (*at).tid));
                if gone {
                    let next = (*at).next;
                    at.write_bytes(0, 1);
                    self.prepare_area(at);
                    (*at).next = next;
                    self.attach_tool(NonNull::new_unchecked(at).cast());
                    return Some(at);
                }
                at = (*at).next;
            }
        }
        let memory: NonNull<u8> = self.host.thread_memory(self.tool.reserve())?;
        let area = memory.as_ptr().cast::<Area>();
        // SAFETY: the host guarantees zeroed memory of an area's size and alignment that is never freed.
        unsafe {
            self.prepare_area(area);
            (*area).next = areas.0;
            self.attach_tool(memory);
        }
        areas.0 = area;
        Some(area)
    }
}

impl Areas {
    /// In a fork child, drops the areas of the parent's other threads from the list. They are not reused, because
    /// nothing has collected the tool data in them.
    fn retain_only(&mut self, own: &mut Area) {
        own.next = core::ptr::null_mut();
        self.0 = own;
    }
}
