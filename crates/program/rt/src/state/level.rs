//! Says whether this process runs at the syscall level, where the runtime is not translated and has no libc.

use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_dbi::ThreadBlock;
use relive_sys::abi::tls;

static IS_SYSCALL_LEVEL: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_syscall_level() {
    IS_SYSCALL_LEVEL.store(true, Relaxed);
}

/// Whether it does.
#[inline]
pub fn is_syscall_level() -> bool {
    IS_SYSCALL_LEVEL.load(Relaxed)
}

/// At that level, the calling thread's block.
#[inline]
pub(crate) fn thread_block() -> Option<&'static ThreadBlock> {
    // SAFETY: the runtime's thread pointer then points into a block, which is never unmapped.
    is_syscall_level().then(|| unsafe { &*((tls::thread_pointer() - ThreadBlock::POINTER) as *const ThreadBlock) })
}

/// The thread pointer that the program has in the calling thread.
pub fn program_thread_pointer() -> u64 {
    thread_block().map_or(tls::thread_pointer() as u64, |block| block.program_fs.get())
}

/// At that level, the registers with which the calling thread has left the program.
pub fn program_registers() -> Option<relive_dbi::Context> {
    // SAFETY: the runtime runs natively, and a translated process has a spill area before it reports an operation.
    let read =
        || unsafe { (relive_dbi::Progress::current().register_addresses()[0] as *const relive_dbi::Context).read() };
    is_syscall_level().then(read)
}
