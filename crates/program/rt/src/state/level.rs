//! Says whether this process runs at the syscall level, where the runtime is not translated and has no libc.

use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_dbi::{Context, ThreadBlock};
use relive_sys::abi::tls;
use relive_sys::sync::lock::Lock;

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

/// Runs `call`, a function of the program's libc, with the thread pointer that it expects.
pub fn with_program_thread_pointer<R>(call: impl FnOnce() -> R) -> R {
    let block = thread_block();
    // SAFETY: the block is the calling thread's, and the runtime gets its thread pointer back before it goes on.
    unsafe {
        block.inspect(|block| block.leave());
        let result = call();
        block.inspect(|block| _ = block.enter());
        result
    }
}

/// The registers of the caller of a function that is being observed. Only one thread runs at a time.
static CALLER: Lock<Option<Context>> = Lock::new(None);

/// At that level, the registers with which the calling thread has left the program.
pub fn program_registers() -> Option<Context> {
    // SAFETY: the runtime runs natively, and a translated process has a spill area before it reports an operation.
    let read = || unsafe { (relive_dbi::Progress::current().register_addresses()[0] as *const Context).read() };
    is_syscall_level().then(|| CALLER.lock().unwrap_or_else(read))
}

/// Runs `report` while [`program_registers`] returns those of `caller`.
pub fn with_program_registers(caller: Context, report: impl FnOnce()) {
    *CALLER.lock() = Some(caller);
    report();
    *CALLER.lock() = None;
}
