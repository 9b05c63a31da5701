//! Intercepts the dynamic loader's system calls with syscall user dispatch.
//!
//! The starter chooses the addresses that the kernel would otherwise choose, and redirects paths to the recording's
//! files. All other calls pass through, unless a seccomp filter of the program denies them. The preloaded library ends this interception before it starts its own. If that
//! library is not loaded, the first call that can't be made from a signal handler ends it.

use crate::{files, handover, nondet, seccomp};
use core::ffi::CStr;
use relive_patch::handover::Handover;
use relive_sys::image::address_map::{AREA, HANDOVER};
use relive_sys::linux::constants::neg_errno::{EEXIST, ENOSYS};
use relive_sys::linux::constants::{
    MAP_ANONYMOUS, MAP_FIXED, MAP_FIXED_NOREPLACE, MAP_SHARED, PAGE, PROT_EXEC, RLIMIT_STACK,
};
use relive_sys::linux::seccomp::Call;
use relive_sys::linux::signal::{Context, Info};
use relive_sys::linux::syscall::number::{
    ACCESS, BRK, CLONE, CLONE3, CLOSE, EXECVE, EXECVEAT, FACCESSAT, FACCESSAT2, FORK, FSTAT, GETRANDOM, GETRLIMIT,
    LSTAT, MMAP, NEWFSTATAT, OPEN, OPENAT, PRLIMIT64, READLINK, READLINKAT, RSEQ, RT_SIGRETURN, STAT, STATX, VFORK,
};
use relive_sys::linux::syscall::syscall6;
use relive_sys::linux::syscall_dispatch::{self, SYS_USER_DISPATCH};

/// The length of the `syscall` instruction.
const INSTRUCTION_BYTES: usize = 2;
const GRND_NONBLOCK: usize = 1;

/// Starts the interception. A kernel without syscall user dispatch chooses addresses itself, which the runtime reports.
pub(crate) fn start() {
    if syscall_dispatch::install(on_syscall) {
        syscall_dispatch::arm();
    }
}

unsafe extern "C" fn on_syscall(_signal: i32, info: *mut Info, context: *mut Context) {
    // SAFETY: the kernel passes `info` and `context`. The handover was written before arming, and only one thread runs.
    unsafe {
        let (context, handover) = (&mut *context, &mut *(HANDOVER as *mut Handover));
        if (*info).code != SYS_USER_DISPATCH {
            return;
        }
        if let Some(filter) = handover.filter()
            && let Some(result) = seccomp::denial(filter, &Call::dispatched(&*info, context))
        {
            return context.set_result(result);
        }
        let number = context.number();
        if (*info).is_int80() || matches!(number, CLONE | CLONE3 | FORK | VFORK | EXECVE | EXECVEAT | RT_SIGRETURN) {
            syscall_dispatch::disarm();
            if let Some(filter) = handover.filter() {
                seccomp::leave_to_kernel(filter);
            }
            context.set_pc(context.pc() - INSTRUCTION_BYTES);
            return;
        }
        context.set_result(call(number, context.arguments(), handover));
    }
}

/// Performs one system call of the loader.
///
/// # Safety
/// The requirements of the system call itself apply.
unsafe fn call(number: usize, arguments: [usize; 6], handover: &mut Handover) -> isize {
    let [first, second, third, fourth, fifth, sixth] = arguments;
    // SAFETY: guaranteed by the caller.
    unsafe {
        match number {
            OPEN | ACCESS | STAT | LSTAT => files::by_name(number, 0, arguments, handover),
            CLOSE => files::close(first),
            FSTAT => files::by_descriptor(arguments),
            OPENAT | FACCESSAT | FACCESSAT2 | NEWFSTATAT | STATX => files::by_name(number, 1, arguments, handover),
            MMAP => {
                let chosen = fourth & (MAP_FIXED | MAP_FIXED_NOREPLACE) != 0;
                let at = if chosen {
                    syscall6(number, first, second, third, fourth, fifth, sixth)
                } else {
                    map(arguments, handover)
                };
                if at < 0 {
                    files::mapping_failed();
                }
                if at > 0 && third & PROT_EXEC != 0 && fourth & (MAP_ANONYMOUS | MAP_SHARED) == 0 {
                    nondet::mapped(handover.patched_sites, at as usize..at as usize + second, fifth as u32, sixth);
                }
                at
            }
            BRK => handover.end_of_data.set(first) as isize,
            READLINK if is_own_file(first) => copy_name(second, third),
            READLINKAT if is_own_file(second) => copy_name(third, fourth),
            RSEQ => ENOSYS,
            GETRANDOM if second == size_of::<u64>() && third == GRND_NONBLOCK => tcache_key(first),
            PRLIMIT64 if [first, second, third] == [0, RLIMIT_STACK, 0] => stack_limit(fourth, handover),
            GETRLIMIT if first == RLIMIT_STACK => stack_limit(second, handover),
            _ => syscall6(number, first, second, third, fourth, fifth, sixth),
        }
    }
}

unsafe fn map(arguments: [usize; 6], handover: &mut Handover) -> isize {
    if let Some(found) = files::map_own_library(&arguments) {
        return found;
    }
    let [_, length, protection, flags, fd, offset] = arguments;
    if let Some(recorded) = files::recorded_cache_bytes(fd).filter(|&recorded| recorded != length) {
        // A trace without a copy uses this machine's cache. The libraries must still get their recorded addresses, and
        // the loader unmaps the cache before the program starts.
        handover.lowest = handover.lowest.saturating_sub(recorded.next_multiple_of(PAGE));
        // SAFETY: guaranteed by the caller; the address is only a hint.
        return unsafe { syscall6(MMAP, AREA.start, length, protection, flags, fd, offset) };
    }
    let bytes = length.div_ceil(PAGE).saturating_mul(PAGE);
    loop {
        let Some(at) = handover.lowest.checked_sub(bytes).filter(|&at| at >= AREA.start) else {
            // SAFETY: guaranteed by the caller. The area is full or the length is invalid, so the kernel decides.
            return unsafe { syscall6(MMAP, 0, length, protection, flags, fd, offset) };
        };
        // SAFETY: guaranteed by the caller.
        let found = unsafe { syscall6(MMAP, at, length, protection, flags | MAP_FIXED_NOREPLACE, fd, offset) };
        if found == EEXIST {
            handover.lowest -= PAGE;
            continue;
        }
        if found > 0 {
            handover.lowest = at;
        }
        return found;
    }
}

/// Reports the recorded `RLIMIT_STACK`, from which glibc also derives the default size of thread stacks.
unsafe fn stack_limit(into: usize, handover: &Handover) -> isize {
    // SAFETY: the caller guarantees that `into` is null or has room for two words.
    unsafe {
        let result = syscall6(PRLIMIT64, 0, RLIMIT_STACK, 0, into, 0, 0);
        if result == 0 && into != 0 {
            let limits = &mut *(into as *mut [usize; 2]);
            *limits = [handover.stack, limits[1].max(handover.stack)];
        }
        result
    }
}

unsafe fn is_own_file(path: usize) -> bool {
    // SAFETY: the loader passed a C string.
    path != 0 && unsafe { CStr::from_ptr(path as *const _) } == c"/proc/self/exe"
}

unsafe fn copy_name(into: usize, room: usize) -> isize {
    // SAFETY: `into` is the loader's buffer of `room` bytes, and the name is a string in the handover.
    unsafe {
        let name = handover::file().to_bytes();
        let length = name.len().min(room);
        core::ptr::copy_nonoverlapping(name.as_ptr(), into as *mut u8, length);
        length as isize
    }
}

/// Answers the `getrandom` with which glibc 2.42 and later choose the number that marks a cached block. The number stays
/// in freed memory, and nothing is recorded yet, so it is a constant.
unsafe fn tcache_key(into: usize) -> isize {
    const KEY: u64 = 0x9C5B_E3A7_41D8_6F2D;
    // SAFETY: glibc passed a buffer of this size.
    unsafe { (into as *mut u64).write_unaligned(KEY) };
    size_of::<u64>() as isize
}
