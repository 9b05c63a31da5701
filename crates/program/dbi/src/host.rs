//! The `Host` trait, through which the translator reads the program's code and notifies the surrounding process.
//!
//! The runtime and the tests implement it differently: the runtime knows where it has patched jumps and breakpoints
//! into the program, and which code is its own.

use crate::error::Error;
use crate::memory::Reserve;
use crate::process::emulation::Kernel;
use crate::process::protection::Protector;
use crate::schedule::Scheduler;
use crate::spill_area::Context;
use core::ops::Range;
use core::ptr::NonNull;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::syscall::number::{PROCESS_VM_READV, PROCESS_VM_WRITEV};
use relive_sys::linux::syscall::syscall6;

/// What to do with an instruction after [`Host::event`] has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventAction {
    /// Execute the instruction with the registers of the context.
    Execute,
    /// The host has emulated the instruction: continue after it.
    Skip,
    /// Continue at the context's `ip`.
    Resume,
    /// Continue natively at the context's `ip` with all of its registers, as if [`Host::is_outside`] were true there.
    Leave,
}

/// The services and notifications that connect the translator to the process it runs in.
pub trait Host: Sync {
    /// Copies the program's original code at `address`, without the host's patches and breakpoints. Returns the number
    /// of bytes copied, which is less than `into.len()` if the rest is unreadable.
    fn read(&self, address: u64, into: &mut [u8]) -> usize;

    /// Like [`Self::read`], for a host that has not changed the code.
    ///
    /// # Safety
    /// All of the range is mapped and readable.
    unsafe fn read_directly(&self, address: u64, into: &mut [u8]) -> usize {
        // SAFETY: guaranteed by the caller. If another thread writes there meanwhile, the block checks itself.
        unsafe { core::ptr::copy_nonoverlapping(address as *const u8, into.as_mut_ptr(), into.len()) };
        into.len()
    }

    /// Whether the code at `address` runs natively. The program jumps there with all of its registers, and comes back
    /// through [`Engine::resume`](crate::Engine::resume) or another [`Thread::enter`](crate::Thread::enter).
    fn is_outside(&self, address: u64) -> bool;

    /// The scheduler of a translated process, if it has one. The answer must never change.
    fn scheduler(&self) -> Option<&dyn Scheduler> {
        None
    }

    /// What stands in for the kernel, if the host does. The answer must never change.
    fn kernel(&self) -> Option<&dyn Kernel> {
        None
    }

    /// What lets the translator write-protect hot generated code, if it may. The answer must never change.
    fn protector(&self) -> Option<&dyn Protector> {
        None
    }

    /// Called when a thread reaches an instruction that the tool marked with
    /// [`Treatment::Event`](crate::Treatment::Event). Runs on the translator stack, with no lock held.
    fn event(&self, context: &mut Context) -> EventAction {
        let _ = context;
        EventAction::Execute
    }

    /// Allocates the spill area of a new thread in whole-process translation: [`AREA_BYTES`](crate::AREA_BYTES) bytes
    /// with `reserve` before and after them, aligned to 64, zeroed, readable, writable and never freed. The engine
    /// reuses the areas of threads that have exited. Returning `None` makes the program's `clone` fail.
    fn thread_memory(&self, reserve: Reserve) -> Option<NonNull<u8>> {
        let _ = reserve;
        None
    }

    /// Opens a file that [`Engine::save_cache`](crate::Engine::save_cache) has written in an earlier process, for which this
    /// method got the same `key`. The engine closes the file.
    ///
    /// The program runs the code in that file. So it must come from the same build of the translator on the same kind of
    /// processor, whose host and tool gave the same answers.
    fn open_saved_cache(&self, key: u64) -> Option<u32> {
        let _ = key;
        None
    }

    /// Called once, before the decoder allocates its tables.
    fn before_first_translation(&self) {}

    /// Called just before the calling thread executes `exit_group`.
    fn process_ends(&self) {}

    /// Called before the process is terminated by a signal that the calling thread received and the program does not
    /// handle. Runs on the translator stack, with all signals blocked.
    fn process_dies(&self) {}

    /// Called by a thread that is about to exit. `memory` is what [`Self::thread_memory`] returned for it.
    fn thread_ends(&self, memory: NonNull<u8>) {
        let _ = memory;
    }

    /// Must call `fork`, which forks the process, while no other thread holds any of the host's locks. The child has
    /// only the calling thread.
    fn around_fork(&self, fork: &mut dyn FnMut()) {
        fork();
    }

    /// Called before the calling thread changes the mapping or protection of `pages`, which may be empty. Like a tool's
    /// instrumentation hooks, this runs under the cache lock, so no thread translates or forks meanwhile.
    fn remaps(&self, pages: &Range<u64>) {
        let _ = pages;
    }

    /// Called when a signal interrupts a thread at `ip` outside the cache, because the thread escaped unnoticed or runs
    /// untranslatable code. The thread continues under translation.
    fn escaped(&self, ip: u64) {
        let _ = ip;
    }

    /// Called when the code at `ip` cannot be translated. The thread leaves the cache and continues there natively.
    fn lost(&self, ip: u64, why: Error) {
        let _ = (ip, why);
    }
}

/// Reads this process's memory without faulting if it is unmapped.
///
/// Returns the number of bytes copied, as [`Host::read`] does.
pub fn read_own_memory(address: u64, into: &mut [u8]) -> usize {
    let read = |into: &mut [u8]| {
        let to = [into.as_mut_ptr() as usize, into.len()];
        let from = [address as usize, into.len()];
        let (to, from) = (to.as_ptr() as usize, from.as_ptr() as usize);
        // Use the thread ID: once the main thread has exited, the process ID no longer gives access to the memory.
        let pid = relive_sys::linux::syscall::gettid() as usize;
        // SAFETY: `to` describes the slice. Only the kernel reads `from`, and it returns an error instead of faulting.
        let count = unsafe { syscall6(PROCESS_VM_READV, pid, to, 1, from, 1, 0) };
        usize::try_from(count).unwrap_or(0)
    };
    // The kernel copies a whole range or nothing, so on failure retry with the rest of the first page.
    let count = read(into);
    let page_left = (PAGE - address as usize % PAGE).min(into.len());
    if count == 0 { read(&mut into[..page_left]) } else { count }
}

/// Writes to this process's memory without faulting if it is unmapped. Returns the number of bytes written.
pub(crate) fn write_own_memory(address: u64, bytes: &[u8]) -> usize {
    let from = [bytes.as_ptr().addr(), bytes.len()];
    let to = [address as usize, bytes.len()];
    let (from, to) = (from.as_ptr().addr(), to.as_ptr().addr());
    // SAFETY: `from` describes the slice. Only the kernel writes `to`, an address that the program supplied for this.
    let count =
        unsafe { syscall6(PROCESS_VM_WRITEV, relive_sys::linux::syscall::gettid() as usize, from, 1, to, 1, 0) };
    usize::try_from(count).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::read_own_memory;

    #[test]
    fn unmapped_memory_reads_as_zero_bytes() {
        let text = *b"some bytes";
        let mut into = [0; 10];
        assert_eq!(read_own_memory(text.as_ptr() as u64, &mut into), 10);
        assert_eq!(into, text);
        assert_eq!(read_own_memory(16, &mut into), 0);
        assert_eq!(read_own_memory(u64::MAX - 3, &mut into), 0);
    }
}
