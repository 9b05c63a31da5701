//! Probes, at start-up, the private layouts of glibc that interceptors read.
//!
//! They are no part of the ABI, and distributions change them even within a release. Each probe has libc initialise an
//! object on the stack and looks at the result. Only `pthread_cond_t` is known to vary, so its offset is measured. The
//! others are constants on fast paths and are verified: a mismatch ends the recording with a message.
//!
//! Probes make no allocation and leave no state in libc, so recordings from before they existed still replay.

use crate::mutex::Mutex;
use crate::{barrier, rwlock, semaphore};
use core::ffi::CStr;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_sys::abi::jmp_buf;
use relive_sys::image::real_symbol::next_symbol;
use relive_sys::linux::syscall;

/// `PTHREAD_PROCESS_SHARED`
const PROCESS_SHARED: usize = 1;

static CONDITION_FLAGS: AtomicUsize = AtomicUsize::new(0);

/// Offset in a `pthread_cond_t` of `__wrefs`, whose bit 0 says that it is process-shared.
pub(crate) fn condition_flags() -> usize {
    CONDITION_FLAGS.load(Ordering::Relaxed)
}

/// Runs the probes. Returns a description of the first layout that is not as assumed.
pub(crate) fn probe() -> Option<&'static str> {
    let results = [
        (condition(), "a glibc with an unknown layout of pthread_cond_t"),
        (mutex(), "a glibc with an unknown layout of pthread_mutex_t"),
        (rwlock(), "a glibc with an unknown layout of pthread_rwlock_t"),
        (barrier(), "a glibc with an unknown layout of pthread_barrier_t"),
        (semaphore(), "a glibc with an unknown layout of sem_t"),
        (jump_buffer(), "a glibc with an unknown layout of jmp_buf"),
    ];
    results.into_iter().find(|(is_known, _)| !is_known).map(|(_, what)| what)
}

/// Zeroed memory for any of the probed objects or their attributes.
#[repr(C, align(16))]
struct Object([u32; 64]);

impl Object {
    fn new() -> Self {
        Self([0; 64])
    }

    fn address(&mut self) -> usize {
        core::ptr::from_mut(self).expose_provenance()
    }

    /// Calls a function of libc whose first parameter is this object and whose others, if any, are integers or objects.
    fn call(&mut self, name: &CStr, second: usize, third: usize) {
        // Naming the version skips the unversioned interceptors of a sanitizer, which is not initialised yet.
        let version = match name.to_bytes() {
            b"pthread_cond_init" | b"pthread_cond_destroy" => c"GLIBC_2.3.2",
            b"pthread_mutexattr_setrobust" => c"GLIBC_2.12",
            _ => c"GLIBC_2.2.5",
        };
        // SAFETY: this file names only such functions, which every supported glibc has, and passes valid arguments.
        unsafe {
            let function: extern "C" fn(usize, usize, usize) = core::mem::transmute(next_symbol(name, Some(version)));
            function(self.address(), second, third);
        }
    }

    fn word(&self, offset: usize) -> u32 {
        self.0[offset / size_of::<u32>()]
    }

    fn as_mutex(&self) -> &Mutex {
        // SAFETY: a mutex consists of integers, and is smaller and less aligned than the object.
        unsafe { &*core::ptr::from_ref(self).cast() }
    }
}

/// Attributes with `PTHREAD_PROCESS_SHARED`, made by these two functions.
fn shared_attributes(init: &CStr, set_shared: &CStr) -> Object {
    let mut attributes = Object::new();
    attributes.call(init, 0, 0);
    attributes.call(set_shared, PROCESS_SHARED, 0);
    attributes
}

fn condition() -> bool {
    let mut attributes = shared_attributes(c"pthread_condattr_init", c"pthread_condattr_setpshared");
    let mut condition = Object::new();
    condition.call(c"pthread_cond_init", attributes.address(), 0);
    // A private one is all zeros, like `PTHREAD_COND_INITIALIZER`.
    let index = condition.0.iter().position(|&word| word == 1);
    CONDITION_FLAGS.store(index.unwrap_or(0) * size_of::<u32>(), Ordering::Relaxed);
    condition.call(c"pthread_cond_destroy", 0, 0);
    index.is_some()
}

fn mutex() -> bool {
    let mut attributes = shared_attributes(c"pthread_mutexattr_init", c"pthread_mutexattr_setpshared");
    // `PTHREAD_MUTEX_RECURSIVE` and `PTHREAD_MUTEX_ROBUST`
    attributes.call(c"pthread_mutexattr_settype", 1, 0);
    attributes.call(c"pthread_mutexattr_setrobust", 1, 0);
    let (mut special, mut default) = (Object::new(), Object::new());
    special.call(c"pthread_mutex_init", attributes.address(), 0);
    default.call(c"pthread_mutex_lock", 0, 0);
    let is_known = special.as_mutex().is_recursive_robust_shared() && default.as_mutex().is_locked_default();
    default.call(c"pthread_mutex_unlock", 0, 0);
    is_known
}

fn rwlock() -> bool {
    /// `PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP`
    const PREFER_WRITERS: u32 = 2;
    /// The bits of `__readers` that say "write phase" and "write-locked".
    const WRITE_LOCKED: u32 = 3;
    let mut attributes = shared_attributes(c"pthread_rwlockattr_init", c"pthread_rwlockattr_setpshared");
    attributes.call(c"pthread_rwlockattr_setkind_np", PREFER_WRITERS as usize, 0);
    let mut lock = Object::new();
    lock.call(c"pthread_rwlock_init", attributes.address(), 0);
    lock.call(c"pthread_rwlock_wrlock", 0, 0);
    let found = [rwlock::STATE, rwlock::CURRENT_WRITER, rwlock::SHARED, rwlock::PREFERENCE].map(|at| lock.word(at));
    lock.call(c"pthread_rwlock_unlock", 0, 0);
    found == [WRITE_LOCKED, syscall::gettid(), 1, PREFER_WRITERS]
}

fn barrier() -> bool {
    const THREADS: u32 = 7;
    let mut attributes = shared_attributes(c"pthread_barrierattr_init", c"pthread_barrierattr_setpshared");
    let (mut shared, mut private) = (Object::new(), Object::new());
    shared.call(c"pthread_barrier_init", attributes.address(), THREADS as usize);
    private.call(c"pthread_barrier_init", 0, THREADS as usize);
    private.word(barrier::COUNT) == THREADS && private.word(barrier::SHARED) == 0 && shared.word(barrier::SHARED) != 0
}

fn semaphore() -> bool {
    let (mut shared, mut private) = (Object::new(), Object::new());
    shared.call(c"sem_init", PROCESS_SHARED, 1);
    private.call(c"sem_init", 0, 1);
    private.word(semaphore::SHARED) == 0 && shared.word(semaphore::SHARED) != 0
}

fn jump_buffer() -> bool {
    /// The saved stack pointer is at most this far from the buffer.
    const FRAMES_BYTES_MAX: usize = 16 << 10;
    let mut buffer = Object::new();
    // Nothing jumps to the buffer, so `_setjmp` returns once, like any function.
    buffer.call(c"_setjmp", 0, 0);
    // SAFETY: `_setjmp` has filled it.
    let saved = unsafe { jmp_buf::stack_pointer(buffer.address() as *const u64) };
    saved.abs_diff(buffer.address()) < FRAMES_BYTES_MAX
}
