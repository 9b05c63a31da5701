//! Attaches a single thread to an engine, so that it can run translated code.

use crate::context_switch;
use crate::engine::{Arrival, Engine};
use crate::error::Error;
use crate::host::Host;
use crate::memory::ToolMemory;
use crate::spill_area::{Area, Context, TOOL_WORDS};
use crate::tool::Tool;
use core::marker::PhantomData;
use core::ptr::NonNull;
use core::sync::atomic::Ordering;

/// The calling thread, attached to an engine. It cannot be sent to another thread.
pub struct Thread<'e, H: Host, T: Tool> {
    engine: &'e Engine<H, T>,
    area: NonNull<Area>,
    stays: PhantomData<*mut ()>,
}

impl<'e, H: Host, T: Tool> Thread<'e, H, T> {
    /// Attaches the calling thread: gs points to `memory` until the result is dropped.
    ///
    /// # Safety
    /// `memory` points to [`AREA_BYTES`](crate::AREA_BYTES) bytes, surrounded by what [`Tool::reserve`] asks for. It is
    /// aligned to 64, readable, writable, zeroed, and used for nothing else until the result is dropped. The thread is
    /// attached to no other engine.
    ///
    /// # Errors
    /// If the kernel refuses to set gs.
    pub unsafe fn attach(engine: &'e Engine<H, T>, memory: NonNull<u8>) -> Result<Self, Error> {
        let area = memory.cast::<Area>();
        // SAFETY: the memory is large enough, aligned and zeroed, and zero is valid for every field.
        unsafe { engine.prepare_area(area.as_ptr()) };
        if !context_switch::attach(area.as_ptr()) {
            return Err(Error::NoThreadArea);
        }
        engine.threads.fetch_add(1, Ordering::AcqRel);
        // SAFETY: guaranteed by the caller, and nothing else uses this memory yet.
        unsafe { engine.attach_tool(memory) };
        Ok(Self { engine, area, stays: PhantomData })
    }

    /// Runs the program from `context`, with the current vector and x87 registers. Where [`Host::is_outside`] is true,
    /// the program continues natively with its whole state. The caller's stack is left untouched.
    ///
    /// # Safety
    /// The requirements of the code at `context.ip` apply. The caller's frame is not used again unless that code
    /// returns to it.
    pub unsafe fn enter(&mut self, context: &Context) -> ! {
        // SAFETY: the area is this thread's.
        let area = unsafe { self.area.as_mut() };
        area.context = *context;
        self.engine.find(area, context.ip, Arrival::Dispatcher);
        // SAFETY: the spill area is attached and fully initialised.
        unsafe { context_switch::go() }
    }

    /// Calls a function under translation and returns its rax.
    ///
    /// # Safety
    /// It must be sound to call the C function at `address` with these arguments. The function must not exit the thread
    /// or unwind past this call.
    pub unsafe fn call(&mut self, address: usize, arguments: [u64; 6]) -> u64 {
        // SAFETY: the area is this thread's.
        self.engine.find(unsafe { self.area.as_mut() }, address as u64, Arrival::Dispatcher);
        // SAFETY: the spill area is attached and fully initialised, and the caller vouches for the function.
        unsafe { context_switch::call(&arguments) }
    }

    /// Returns this thread's tool memory.
    pub fn tool_memory(&mut self) -> ToolMemory<'_> {
        // SAFETY: the thread is not running in the cache, and `self` is borrowed mutably.
        unsafe { ToolMemory::new(self.area.cast(), self.engine.tool.reserve()) }
    }

    /// Returns a copy of the tool's slots.
    pub fn tool_words(&self) -> [u64; TOOL_WORDS] {
        // SAFETY: the area belongs to this thread, which is not running in the cache.
        unsafe { (&raw const (*self.area.as_ptr()).tool).read_volatile() }
    }
}

impl<H: Host, T: Tool> Drop for Thread<'_, H, T> {
    fn drop(&mut self) {
        context_switch::attach(core::ptr::null_mut());
        self.engine.threads.fetch_sub(1, Ordering::AcqRel);
    }
}
