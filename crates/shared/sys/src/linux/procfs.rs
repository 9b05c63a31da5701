//! The scheduling state of threads, from `/proc`, and their CPU time.
//!
//! Sending signal 0 does not show whether a thread has ended: a main thread that called `pthread_exit` remains as a
//! zombie, and signals still reach it.

use crate::linux::decimal;
use crate::linux::syscall::{self, number};
use core::ffi::CStr;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// This process is in a PID namespace below that of the `/proc` that its session began with.
static IS_NESTED: AtomicBool = AtomicBool::new(false);

/// Called in each new process. Returns its *outer* id, by which `/proc` and the rest of the session know it. The
/// functions here that take a thread of any process take such an id.
pub fn look_up_outer_pid() -> u32 {
    let own = syscall::getpid();
    let outer = id_in(c"/proc/self").unwrap_or(own);
    IS_NESTED.fetch_or(outer != own, Relaxed);
    outer
}

/// Whether this process's ids differ from its outer ones.
#[inline]
pub fn is_nested() -> bool {
    IS_NESTED.load(Relaxed)
}

/// The outer id of the calling thread, whose own id is `tid`.
#[inline]
pub fn outer_tid(tid: u32) -> u32 {
    if is_nested() { id_in(c"/proc/thread-self").unwrap_or(tid) } else { tid }
}

/// The inode number of the calling process's PID namespace.
pub(crate) fn pid_namespace() -> Option<u32> {
    id_in(c"/proc/self/ns/pid")
}

/// The number at the end of a link in `/proc`.
fn id_in(link: &CStr) -> Option<u32> {
    let mut target = [0u8; 32];
    let into = target.as_mut_ptr().addr();
    // SAFETY: the path is a C string, and the buffer has the stated size.
    let length = unsafe { syscall::syscall6(number::READLINK, link.as_ptr().addr(), into, target.len(), 0, 0, 0) };
    let text = str::from_utf8(target.get(..usize::try_from(length).ok()?)?).ok()?;
    text.trim_end_matches(']').rsplit(['/', '[']).next()?.parse().ok()
}

/// Whether `/proc` has a process or thread.
pub fn is_listed(id: u32) -> bool {
    state(ALL, id).is_some()
}

/// Whether a process or thread may still exist, if only as a zombie.
pub fn exists(id: u32) -> bool {
    if !is_nested() {
        return syscall::process_exists(id);
    }
    // No signal leaves a namespace, and a `/proc` that was mounted inside says nothing about outer ids.
    is_listed(id) || id_in(c"/proc/self").is_none_or(|outer| outer == syscall::getpid())
}

/// Whether thread `tid` of this process has ended.
pub fn is_gone(pid: u32, tid: u32) -> bool {
    !syscall::thread_exists(pid, tid) || state(OWN, tid).is_none_or(is_over)
}

/// Whether thread `tid` of any process is known to have ended.
pub fn has_ended(tid: u32) -> bool {
    !exists(tid) || is_zombie(tid)
}

/// Whether all threads of process `pid` are known to have ended.
pub fn has_process_ended(pid: u32) -> bool {
    /// The position of `num_threads` among the fields after the name.
    const THREADS: usize = 17;
    let is_alone = |fields: &[u8]| fields.split(|&byte| byte == b' ').nth(THREADS) == Some(b"1");
    !exists(pid) || is_zombie(pid) && is_alone(stat_fields(ALL, pid, &mut [0; _]))
}

/// Whether `/proc` shows that thread `tid` of any process has ended.
pub fn is_zombie(tid: u32) -> bool {
    state(ALL, tid).is_some_and(is_over)
}

/// Whether thread `tid` of any process is stopped by a signal.
pub fn is_stopped(tid: u32) -> bool {
    state(ALL, tid) == Some(b'T')
}

/// Whether a debugger is attached to the calling thread with ptrace.
pub fn is_traced() -> bool {
    const FIELD: &[u8] = b"\nTracerPid:\t";
    let mut buffer = [0u8; 256];
    let text = read_start(b"/proc/thread-self/status\0", &mut buffer);
    text.windows(FIELD.len() + 1).any(|part| part.starts_with(FIELD) && !part.ends_with(b"0"))
}

/// The start of the file at `path`, which ends with a NUL. It is empty after an error.
fn read_start<'a>(path: &[u8], buffer: &'a mut [u8]) -> &'a [u8] {
    let Ok(fd) = u32::try_from(syscall::open(path, 0)) else { return &[] };
    let got = syscall::read(fd, buffer);
    syscall::close(fd);
    &buffer[..usize::try_from(got).unwrap_or(0)]
}

fn is_over(state: u8) -> bool {
    matches!(state, b'Z' | b'X')
}

/// Whether thread `tid` of this process is running or runnable (state `R`).
pub fn is_running(tid: u32) -> bool {
    state(OWN, tid) == Some(b'R')
}

/// Whether thread `tid` of this process will go on by itself: it runs, or waits for a page or a kernel lock (state `D`).
pub fn is_active(tid: u32) -> bool {
    matches!(state(OWN, tid), Some(b'R' | b'D'))
}

/// Whether thread `tid` of this process is in an interruptible sleep (state `S`).
pub fn is_asleep(tid: u32) -> bool {
    state(OWN, tid) == Some(b'S')
}

/// Whether thread `tid` of any process is in an interruptible sleep, or is stopped.
pub fn waits(tid: u32) -> bool {
    state(ALL, tid).is_some_and(|state| matches!(state, b'S' | b'T' | b't'))
}

/// The CPU time of thread `tid` of this process, in nanoseconds; 0 if it has ended.
pub fn cpu_time_ns(tid: u32) -> u64 {
    // The kernel's encoding of a thread's CPU clock id.
    const OF_THREAD: u32 = 4;
    const SCHEDULER: u32 = 2;
    let clock = (!tid << 3 | OF_THREAD | SCHEDULER) as i32;
    let mut time = [0u64; 2];
    let address = time.as_mut_ptr().addr();
    // SAFETY: the kernel writes two words.
    let result = unsafe { syscall::syscall6(number::CLOCK_GETTIME, clock as usize, address, 0, 0, 0, 0) };
    if result == 0 { time[0] * 1_000_000_000 + time[1] } else { 0 }
}

/// The directories with an entry for each thread of this process, and for each thread of any process.
const OWN: &[u8] = b"/proc/self/task/";
const ALL: &[u8] = b"/proc/";

/// The state letter in `<folder><tid>/stat`.
fn state(folder: &[u8], tid: u32) -> Option<u8> {
    stat_fields(folder, tid, &mut [0; _]).first().copied()
}

/// The first fields after the name in that file. The text is empty after an error.
fn stat_fields<'a>(folder: &[u8], tid: u32, buffer: &'a mut [u8; 256]) -> &'a [u8] {
    const DIGITS: usize = 10;
    let mut path = [0; OWN.len() + DIGITS + b"/stat\0".len()];
    let mut end = 0;
    for part in [folder, decimal::digits(tid.into(), &mut [0; _]), b"/stat\0"] {
        path[end..][..part.len()].copy_from_slice(part);
        end += part.len();
    }
    let text = read_start(&path[..end], buffer);
    // `tid (name) state …`; the name may hold brackets, the fields after it don't.
    let name_end = text.iter().rposition(|&b| b == b')');
    name_end.and_then(|at| text.get(at + 2..)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{cpu_time_ns, has_ended, is_gone, is_running};
    use crate::linux::syscall::{getpid, gettid, thread_exists};

    #[test]
    fn the_calling_thread_runs_and_a_blocked_one_does_not() {
        assert!(is_running(gettid()));
        let (sender, receiver) = std::sync::mpsc::channel();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let waiting = std::thread::spawn(move || {
            sender.send(gettid()).unwrap();
            ended.recv()
        });
        let tid = receiver.recv().unwrap();
        while is_running(tid) {
            std::thread::yield_now();
        }
        drop(end);
        assert!(waiting.join().unwrap().is_err());
        // The kernel wakes the joiner while the thread still runs.
        while thread_exists(getpid(), tid) {
            std::thread::yield_now();
        }
        assert!(!is_running(tid));
    }

    #[test]
    fn cpu_time_advances_and_is_zero_for_an_ended_thread() {
        let before = cpu_time_ns(gettid());
        while cpu_time_ns(gettid()) < before + 1_000_000 {
            std::hint::spin_loop();
        }
        let ended = std::thread::spawn(gettid).join().unwrap();
        while thread_exists(getpid(), ended) {
            std::thread::yield_now();
        }
        assert_eq!(cpu_time_ns(ended), 0);
    }

    #[test]
    fn a_process_has_ended_before_its_parent_asks() {
        assert!(!has_ended(getpid()));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        while !has_ended(child.id()) {
            std::thread::yield_now();
        }
        assert!(child.wait().unwrap().success());
        assert!(has_ended(child.id()));
    }

    #[test]
    fn a_thread_is_gone_once_it_was_joined() {
        assert!(!is_gone(getpid(), gettid()));
        let ended = std::thread::spawn(gettid).join().unwrap();
        while !is_gone(getpid(), ended) {
            std::thread::yield_now();
        }
    }
}
