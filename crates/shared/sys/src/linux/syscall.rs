//! Raw system calls, which neither touch `errno` nor go through a function that the program or the runtime may
//! interpose.
//!
//! Every wrapper returns the kernel's value: negative errno on failure.

mod limits;
mod stat;

pub use limits::{
    address_space_limit, data_limit, descriptor_limit, file_limit, forbid_core_dumps, raise_soft_limits, set_file_limit,
};
pub use stat::{
    Stat, becomes_readable, combine_key, file_birth, file_identity, file_mode, file_size, file_stat, is_blocking,
    is_readable, is_writable,
};

use crate::linux::constants::neg_errno::EEXIST;
use crate::linux::constants::{
    self, AT_FDCWD, F_DUPFD_CLOEXEC, HUGE_PAGE, MADV_DONTNEED, MADV_NOHUGEPAGE, MAP_FIXED_NOREPLACE, PAGE, SIG_SETMASK,
    futex,
};
use crate::linux::decimal;
use core::arch::asm;
use core::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

/// Numbers from `asm/unistd_64.h` that the runtime itself uses or looks for.
pub mod number;

/// `EFBIG`, negated.
pub const EFBIG: isize = -27;
/// `EPIPE`, negated.
pub const EPIPE: isize = -32;
/// `ESRCH`, negated.
pub const ESRCH: isize = -3;

/// Makes a system call.
///
/// # Safety
/// As for the system call: pointer arguments must be valid for what the kernel does with them.
#[allow(clippy::many_single_char_names)] // The kernel's own names for its six arguments are no better.
#[inline(always)]
pub unsafe fn syscall6(n: usize, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> isize {
    let r: isize;
    // SAFETY: the kernel clobbers only rcx, r11 and rax; the caller is responsible for effects on memory.
    unsafe {
        asm!("syscall", inlateout("rax") n as isize => r, in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d,
            in("r8") e, in("r9") f, lateout("rcx") _, lateout("r11") _, options(nostack));
    }
    r
}

#[inline(always)]
unsafe fn syscall3(n: usize, a: usize, b: usize, c: usize) -> isize {
    // SAFETY: forwarded.
    unsafe { syscall6(n, a, b, c, 0, 0, 0) }
}

/// Kernel id of the calling thread.
pub fn gettid() -> u32 {
    // SAFETY: no pointers.
    unsafe { syscall3(number::GETTID, 0, 0, 0) as u32 }
}

/// Id of the calling process. It is never cached, so it is correct in a fork or vfork child.
pub fn getpid() -> u32 {
    // SAFETY: no pointers.
    unsafe { syscall3(number::GETPID, 0, 0, 0) as u32 }
}

/// Whether a process exists and may be signalled.
pub fn process_exists(pid: u32) -> bool {
    // SAFETY: no pointers; signal 0 delivers nothing.
    unsafe { syscall3(number::KILL, pid as usize, 0, 0) != ESRCH }
}

/// Whether a thread of process `pid` exists.
pub fn thread_exists(pid: u32, tid: u32) -> bool {
    // SAFETY: no pointers; signal 0 delivers nothing.
    unsafe { syscall3(number::TGKILL, pid as usize, tid as usize, 0) != ESRCH }
}

/// Writes to a descriptor; the number of bytes or a negative errno.
pub fn write(fd: u32, bytes: &[u8]) -> isize {
    // SAFETY: the slice is readable for its length.
    unsafe { syscall3(number::WRITE, fd as usize, bytes.as_ptr() as usize, bytes.len()) }
}

/// Reads from a descriptor; the number of bytes or a negative errno.
pub fn read(fd: u32, bytes: &mut [u8]) -> isize {
    // SAFETY: the slice is writable for its length.
    unsafe { syscall3(number::READ, fd as usize, bytes.as_mut_ptr() as usize, bytes.len()) }
}

/// `pread`: returns the number of bytes or a negative errno.
pub fn read_at(fd: u32, bytes: &mut [u8], offset: u64) -> isize {
    // SAFETY: the slice is writable for its length.
    unsafe {
        let (address, length) = (bytes.as_mut_ptr() as usize, bytes.len());
        syscall6(number::PREAD64, fd as usize, address, length, offset as usize, 0, 0)
    }
}

/// `pwrite`: returns the number of bytes or a negative errno.
///
/// # Safety
/// The bytes must be readable. The program may change them during the call.
pub unsafe fn write_at(fd: u32, address: usize, length: usize, offset: u64) -> isize {
    // SAFETY: guaranteed by the caller.
    unsafe { syscall6(number::PWRITE64, fd as usize, address, length, offset as usize, 0, 0) }
}

/// Duplicates `fd`, close-on-exec, to the lowest free number from `least` on.
pub fn duplicate_above(fd: u32, least: u32) -> isize {
    // SAFETY: no pointers.
    unsafe { syscall3(number::FCNTL, fd as usize, F_DUPFD_CLOEXEC, least as usize) }
}

/// Closes a descriptor.
pub fn close(fd: u32) {
    // SAFETY: no pointers; the descriptor is the runtime's own.
    unsafe { syscall3(number::CLOSE, fd as usize, 0, 0) };
}

/// The path of an open file, without a NUL; `None` if it has none, or it does not fit in `into`.
pub fn path_of(fd: u32, into: &mut [u8]) -> Option<&[u8]> {
    let link = link_of(fd);
    // SAFETY: the path is NUL-terminated, and `into` is writable for its length.
    let length = unsafe { syscall3(number::READLINK, link.as_ptr().addr(), into.as_mut_ptr().addr(), into.len()) };
    let whole = length > 0 && (length as usize) < into.len() && into[0] == b'/';
    whole.then(|| &into[..length as usize])
}

/// The machine's use of memory and swap space.
pub fn sysinfo() -> Option<linux_raw_sys::system::sysinfo> {
    // SAFETY: the structure consists of integers, and is the one that the kernel writes.
    unsafe {
        let mut info: linux_raw_sys::system::sysinfo = core::mem::zeroed();
        (syscall6(number::SYSINFO, (&raw mut info).expose_provenance(), 0, 0, 0, 0, 0) == 0).then_some(info)
    }
}

/// The NUL-terminated path `/proc/self/fd/<fd>`.
fn link_of(fd: u32) -> [u8; 25] {
    let mut link = *b"/proc/self/fd/\0\0\0\0\0\0\0\0\0\0\0";
    let mut buffer = [0; _];
    let text = decimal::digits(fd.into(), &mut buffer);
    link[14..14 + text.len()].copy_from_slice(text);
    link
}

/// `O_RDONLY`.
pub const O_RDONLY: u32 = 0;
/// `O_RDWR`.
pub const O_RDWR: u32 = constants::O_RDWR as u32;
/// `O_WRONLY`.
pub const O_WRONLY: u32 = 1;
/// `O_WRONLY | O_CREAT`.
pub const O_WRITE_NEW: u32 = 1 | 0o100;
/// `O_CREAT | O_EXCL`.
pub const O_CREATE_NEW: u32 = 0o100 | 0o200;
const O_CLOEXEC: u32 = constants::O_CLOEXEC as u32;

/// Sets a file's mode to 0600.
pub fn set_owners_mode(fd: u32) {
    // SAFETY: no memory is involved.
    unsafe { syscall6(number::FCHMOD, fd as usize, 0o600, 0, 0, 0, 0) };
}

/// Frees the disk space of a part of a file, which then reads as zeros. Not all file systems can.
pub fn punch_hole(fd: u32, part: core::ops::Range<u64>) {
    /// `FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE`
    const MODE: usize = 3;
    // SAFETY: no memory is involved.
    unsafe {
        syscall6(number::FALLOCATE, fd as usize, MODE, part.start as usize, (part.end - part.start) as usize, 0, 0)
    };
}

/// Opens a path given as bytes with a final zero, close-on-exec, mode 0600.
///
/// # Panics
/// If the path doesn't end in a zero byte.
pub fn open(path: &[u8], flags: u32) -> isize {
    assert!(path.last() == Some(&0), "the path is not NUL-terminated");
    // SAFETY: the path is terminated, as just checked.
    unsafe {
        let flags = (flags | O_CLOEXEC) as usize;
        syscall6(number::OPENAT, AT_FDCWD as usize, path.as_ptr() as usize, flags, 0o600, 0, 0)
    }
}

/// `MAP_SHARED`.
pub const MAP_SHARED: u32 = constants::MAP_SHARED as u32;
/// `MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE`.
pub const MAP_PRIVATE_ANONYMOUS: u32 = 2 | 0x20 | 0x4000;

/// The address of the runtime's next mapping.
static NEXT: AtomicUsize = AtomicUsize::new(RUNTIME_AREA.start);

/// The range of the runtime's own mappings, clear of the program's and of sanitizers' ranges. So the program gets the
/// same addresses in recording and replay, although the runtime maps more in one of them.
pub const RUNTIME_AREA: core::ops::Range<usize> = 0x2000_0000_0000..0x4000_0000_0000;

/// The part of [`RUNTIME_AREA`] that a process at the syscall level uses. The race detector of Go maps its shadow memory
/// at fixed addresses below and above it.
pub const SYSCALL_LEVEL_AREA: core::ops::Range<usize> = 0x2400_0000_0000..0x3000_0000_0000;

/// Makes [`mmap`] use only [`SYSCALL_LEVEL_AREA`]. Call it before the first mapping.
pub fn use_syscall_level_area() {
    NEXT.fetch_max(SYSCALL_LEVEL_AREA.start, Ordering::Relaxed);
}

/// The translator's code cache in a process with the fixed address map. From there a rip-relative operand reaches the
/// runtime and most libraries.
pub const CODE_CACHE: core::ops::Range<usize> = 0x7FE0_1000_0000..0x7FE0_2000_0000;

/// Maps readable and writable memory in [`RUNTIME_AREA`]; returns the address or a negative errno.
///
/// Large anonymous mappings (shadow memory, tables indexed by address) are sparse, so they get `MADV_NOHUGEPAGE`. With
/// transparent huge pages, each touch would cost two megabytes.
pub fn mmap(len: usize, flags: u32, fd: i32, offset: u64) -> isize {
    mmap_with(constants::PROT_READ | constants::PROT_WRITE, len, flags, fd, offset)
}

/// Like [`mmap`], with this protection.
pub fn mmap_with(protection: usize, len: usize, flags: u32, fd: i32, offset: u64) -> isize {
    loop {
        let at = NEXT.fetch_add(len.next_multiple_of(PAGE) + PAGE, Ordering::Relaxed);
        let flags = flags as usize | MAP_FIXED_NOREPLACE;
        // SAFETY: a new mapping, at a free address or not at all, aliases nothing.
        let found =
            unsafe { syscall6(number::MMAP, at, len, protection, flags, fd as isize as usize, offset as usize) };
        if found >= 0 && fd < 0 && len >= HUGE_PAGE {
            // SAFETY: the new mapping; the advice changes none of its bytes.
            unsafe { syscall3(number::MADVISE, found as usize, len, MADV_NOHUGEPAGE) };
        }
        if found != EEXIST {
            return found;
        }
    }
}

/// Unmaps memory.
///
/// # Safety
/// Nothing may use the range afterwards.
pub unsafe fn munmap(address: usize, len: usize) {
    // SAFETY: guaranteed by the caller.
    unsafe { syscall3(number::MUNMAP, address, len, 0) };
}

/// Drops this process's pages of a shared file mapping; the file keeps the data.
///
/// # Safety
/// The range must be a shared file mapping: on private memory this would zero it.
pub unsafe fn drop_pages(address: usize, len: usize) {
    // SAFETY: guaranteed by the caller.
    unsafe { syscall3(number::MADVISE, address, len, MADV_DONTNEED) };
}

/// Prefaults a writable mapping (`MADV_POPULATE_WRITE`). On older kernels the pages fault in on first use.
///
/// # Safety
/// The caller must own the mapping, and its file must be at least as long.
pub unsafe fn prefault(address: usize, len: usize) {
    const MADV_POPULATE_WRITE: usize = 23;
    // SAFETY: guaranteed by the caller.
    unsafe { syscall3(number::MADVISE, address, len, MADV_POPULATE_WRITE) };
}

/// Turns off read-ahead for a file mapping (`MADV_RANDOM`).
///
/// # Safety
/// The caller must own the mapping.
pub unsafe fn disable_readahead(address: usize, len: usize) {
    const MADV_RANDOM: usize = 1;
    // SAFETY: guaranteed by the caller.
    unsafe { syscall3(number::MADVISE, address, len, MADV_RANDOM) };
}

/// Gives up the processor once.
pub fn sched_yield() {
    // SAFETY: no pointers.
    unsafe { syscall3(number::SCHED_YIELD, 0, 0, 0) };
}

/// Ends the whole process.
pub fn exit_group(code: u32) -> ! {
    loop {
        // SAFETY: does not return.
        unsafe { syscall3(number::EXIT_GROUP, code as usize, 0, 0) };
    }
}

/// Sends a signal to a thread of a process.
pub fn tgkill(pid: u32, tid: u32, signal: u32) -> isize {
    // SAFETY: no pointers.
    unsafe { syscall3(number::TGKILL, pid as usize, tid as usize, signal as usize) }
}

#[repr(C)]
struct Timespec {
    seconds: i64,
    nanoseconds: i64,
}

/// Sleeps while `word` holds `expected`, at most `milliseconds` if given. Works across processes.
/// Returns 0, `-EAGAIN`, `-EINTR` or `ETIMEDOUT`.
pub fn futex_wait(word: &AtomicU32, expected: u32, milliseconds: Option<u32>) -> isize {
    let limit =
        milliseconds.map(|ms| Timespec { seconds: (ms / 1000) as i64, nanoseconds: (ms % 1000) as i64 * 1_000_000 });
    let limit = limit.as_ref().map_or(0, |t| core::ptr::from_ref(t) as usize);
    // SAFETY: the word and the time limit outlive the call.
    unsafe { syscall6(number::FUTEX, word.as_ptr() as usize, futex::WAIT, expected as usize, limit, 0, 0) }
}

/// Wakes up to `count` sleepers of `word`.
pub fn futex_wake(word: &AtomicU32, count: u32) {
    // SAFETY: the kernel only uses the address as a key.
    unsafe { syscall3(number::FUTEX, word.as_ptr() as usize, futex::WAKE, count as usize) };
}

/// Like [`futex_wait`] without a time limit, for a word that no other process uses. The kernel need not look up its page.
pub fn futex_wait_private(word: &AtomicU32, expected: u32) {
    let operation = futex::WAIT | futex::PRIVATE_FLAG;
    // SAFETY: the word outlives the call.
    unsafe { syscall6(number::FUTEX, word.as_ptr() as usize, operation, expected as usize, 0, 0, 0) };
}

/// Wakes one thread that sleeps in [`futex_wait_private`].
pub fn futex_wake_private(word: &AtomicU32) {
    // SAFETY: the kernel only uses the address as a key.
    unsafe { syscall3(number::FUTEX, word.as_ptr() as usize, futex::WAKE | futex::PRIVATE_FLAG, 1) };
}

const MEMBARRIER_GLOBAL_EXPEDITED: usize = 2;
const MEMBARRIER_REGISTER_GLOBAL_EXPEDITED: usize = 4;

/// Registers this process for [`membarrier`].
pub fn membarrier_register() -> bool {
    // SAFETY: no pointers.
    unsafe { syscall3(number::MEMBARRIER, MEMBARRIER_REGISTER_GLOBAL_EXPEDITED, 0, 0) == 0 }
}

/// A full memory barrier on every running thread of every registered process.
pub fn membarrier() -> bool {
    // SAFETY: no pointers.
    unsafe { syscall3(number::MEMBARRIER, MEMBARRIER_GLOBAL_EXPEDITED, 0, 0) == 0 }
}

/// Blocks the calling thread's signals and returns the previous mask. `SIGSYS`, `SIGILL` and `SIGTRAP` stay unblocked,
/// or the next trapped system call or instruction would kill the process.
pub fn block_signals() -> u64 {
    let ours = [crate::linux::constants::SIGSYS, crate::linux::constants::SIGILL, crate::linux::constants::SIGTRAP];
    set_signal_mask(!ours.iter().fold(0, |mask, number| mask | 1 << (number - 1)))
}

/// Sets the calling thread's signal mask and returns the one it had.
pub fn set_signal_mask(mask: u64) -> u64 {
    let mut old = 0u64;
    // SAFETY: both masks are eight bytes, as the last argument says.
    unsafe {
        let (new, old) = (&raw const mask as usize, &raw mut old as usize);
        syscall6(number::RT_SIGPROCMASK, SIG_SETMASK, new, old, 8, 0, 0);
    }
    old
}

#[cfg(all(test, not(loom)))]
mod tests {
    #[test]
    fn large_memory_of_ours_gets_no_huge_pages() {
        let start = super::mmap(1 << 30, super::MAP_PRIVATE_ANONYMOUS, -1, 0);
        let all = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let mut lines = all.lines().skip_while(|line| !line.starts_with(&std::format!("{start:x}-")));
        let flags = lines.find(|line| line.starts_with("VmFlags:")).expect("the mapping");
        let has_any = std::fs::exists("/sys/kernel/mm/transparent_hugepage").unwrap();
        assert!(flags.contains(" nh") || !has_any, "{flags}");
    }
}
