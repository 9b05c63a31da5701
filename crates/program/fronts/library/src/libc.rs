//! The functions of libc that the runtime calls, and the system calls that `relive-sys` does not wrap.

use core::ffi::{CStr, c_char, c_int, c_long, c_uint, c_void};
use core::sync::atomic::AtomicU32;
use relive_sys::linux::constants::futex::{WAIT_BITSET, WAKE_BITSET};
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::syscall::{self, number, syscall6};

/// glibc's `struct sigaction`.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct SignalAction {
    pub(crate) handler: usize,
    pub(crate) mask: [u64; 16],
    pub(crate) flags: c_int,
    pub(crate) restorer: usize,
}

#[link(name = "c")]
#[link(name = "dl")]
#[link(name = "pthread")]
unsafe extern "C" {
    pub(crate) static environ: *const *const c_char;
    pub(crate) fn dlsym(handle: isize, name: *const c_char) -> *mut c_void;
    fn backtrace(addresses: *mut c_void, count: c_int) -> c_int;
    pub(crate) safe fn pthread_self() -> u64;
    fn getenv(name: *const c_char) -> *const c_char;
    pub(crate) fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
    pub(crate) fn pthread_atfork(
        prepare: extern "C" fn(),
        parent: Option<extern "C" fn()>,
        child: extern "C" fn(),
    ) -> c_int;
    pub(crate) fn pthread_key_create(key: *mut c_uint, destructor: unsafe extern "C" fn(*mut c_void)) -> c_int;
    pub(crate) safe fn pthread_getspecific(key: c_uint) -> *mut c_void;
    pub(crate) fn pthread_setspecific(key: c_uint, value: *mut c_void) -> c_int;
    pub(crate) fn sigaction(signal: c_int, action: *const SignalAction, old: *mut SignalAction) -> c_int;
    /// Unlike the runtime's own system calls it sets `errno`, which the interceptors need.
    #[link_name = "syscall"]
    pub(crate) fn syscall_with_errno(number: c_long, ...) -> c_long;
    pub(crate) fn unsetenv(name: *const c_char) -> c_int;
}

/// The handle for `dlsym` that finds the definition after ours.
pub(crate) const RTLD_NEXT: isize = -1;

/// The value of an environment variable.
pub(crate) fn variable(name: &CStr) -> Option<&'static CStr> {
    // SAFETY: `getenv` returns null or a C string, and glibc never frees the strings of the environment.
    unsafe { getenv(name.as_ptr()).as_ref().map(|value| CStr::from_ptr(value)) }
}

/// Maps `length` bytes of `file`, or zeros without one.
pub(crate) fn map(file: Option<u32>, length: usize, is_writable: bool) -> Result<*mut u8, isize> {
    const PRIVATE_ANONYMOUS: usize = 0x22;
    let (flags, fd) = file.map_or((PRIVATE_ANONYMOUS, usize::MAX), |fd| (syscall::MAP_SHARED as usize, fd as usize));
    // SAFETY: a new mapping at an address of the kernel's choice aliases nothing.
    let found = unsafe { syscall6(number::MMAP, 0, length, if is_writable { 3 } else { 1 }, flags, fd, 0) };
    if found < 0 { Err(found) } else { Ok(found as *mut u8) }
}

/// Runs `work` on the open file, and closes it. The runtime keeps no descriptor that the program could close.
pub(crate) fn with_file<T>(path: &[u8], flags: u32, work: impl FnOnce(u32) -> Result<T, isize>) -> Result<T, isize> {
    let opened = syscall::open(path, flags);
    let fd = u32::try_from(opened).map_err(|_| opened)?;
    let result = work(fd);
    syscall::close(fd);
    result
}

/// Maps a whole file, and returns its address and length.
pub(crate) fn map_file(path: &[u8], is_writable: bool) -> Result<(*mut u8, usize), isize> {
    with_file(path, if is_writable { syscall::O_RDWR } else { syscall::O_RDONLY }, |fd| {
        let length = syscall::file_size(fd).unwrap_or(0) as usize;
        Ok((map(Some(fd), length, is_writable)?, length))
    })
}

/// Reads the start of a file of `/proc`.
pub(crate) fn read_start<'a>(path: &CStr, into: &'a mut [u8]) -> &'a [u8] {
    let read = with_file(path.to_bytes_with_nul(), syscall::O_RDONLY, |fd| Ok(syscall::read(fd, into)));
    &into[..read.unwrap_or(0).max(0) as usize]
}

/// The target of a symbolic link; empty if there is none.
pub(crate) fn read_link<'a>(path: &CStr, into: &'a mut [u8]) -> &'a [u8] {
    // SAFETY: the kernel writes at most the buffer's length.
    let length =
        unsafe { syscall6(number::READLINK, path.as_ptr() as usize, into.as_mut_ptr() as usize, into.len(), 0, 0, 0) };
    &into[..length.max(0) as usize]
}

/// Sleeps, or less if a signal arrives.
pub(crate) fn sleep(milliseconds: u32) {
    syscall::futex_wait(&AtomicU32::new(0), 0, Some(milliseconds));
}

/// Sleeps while `word` is `expected`, until a wake-up that shares a bit with `bits`, or for at most `milliseconds`.
/// Returns `false` if the time is over.
pub(crate) fn futex_wait_bits(word: &AtomicU32, expected: u32, bits: u32, milliseconds: u64) -> bool {
    const MONOTONIC: usize = 1;
    const SECOND: u64 = 1_000_000_000;
    let mut now = [0u64; 2];
    // SAFETY: the kernel writes one `timespec`, and then reads one and the word.
    unsafe {
        syscall6(number::CLOCK_GETTIME, MONOTONIC, now.as_mut_ptr() as usize, 0, 0, 0, 0);
        let nanoseconds = now[1] + milliseconds * 1_000_000;
        let deadline = [now[0] + nanoseconds / SECOND, nanoseconds % SECOND];
        let (word, deadline) = (word.as_ptr() as usize, deadline.as_ptr() as usize);
        syscall6(number::FUTEX, word, WAIT_BITSET, expected as usize, deadline, 0, bits as usize)
            != neg_errno::ETIMEDOUT
    }
}

/// Wakes the sleepers of [`futex_wait_bits`] that share a bit with `bits`.
pub(crate) fn futex_wake_bits(word: &AtomicU32, bits: u32) {
    // SAFETY: the kernel only uses the address as a key.
    unsafe { syscall6(number::FUTEX, word.as_ptr() as usize, WAKE_BITSET, i32::MAX as usize, 0, 0, bits as usize) };
}

/// The return addresses on the calling thread's stack, as far as they fit.
pub(crate) fn return_addresses<const N: usize>(into: &mut [[u8; 8]; N]) -> &[[u8; 8]] {
    let mut addresses = [0u64; N];
    // SAFETY: there is room for this many pointers.
    let count = unsafe { backtrace(addresses.as_mut_ptr().cast(), N as c_int) };
    *into = addresses.map(u64::to_le_bytes);
    &into[..count.max(0) as usize]
}

/// The CPU time of the calling thread.
pub(crate) fn thread_time_ns() -> u64 {
    let mut time = [0u64; 2];
    let clock = relive_sys::linux::constants::CLOCK_THREAD_CPUTIME_ID as usize;
    // SAFETY: the kernel writes one `timespec`.
    unsafe { syscall6(number::CLOCK_GETTIME, clock, time.as_mut_ptr() as usize, 0, 0, 0, 0) };
    time[0] * 1_000_000_000 + time[1]
}
