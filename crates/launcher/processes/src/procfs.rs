//! Reads the state of other processes and their threads from `/proc`.

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// `USER_HZ`, the unit of CPU time in `/proc`. It is the same on every Linux system.
const TICKS_PER_SECOND: u32 = 100;
/// The position of `starttime` among the [`fields`] of a `stat` file.
const START_TIME: usize = 19;

/// The state of a thread, as the kernel's letter, and the CPU time it used, in clock ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadState {
    /// `R`, `S`, `D`, `T`, `Z` or `X`.
    pub letter: char,
    /// User and system time in clock ticks.
    pub ticks: u64,
}

impl ThreadState {
    /// Whether the thread runs, or waits only for a CPU or a disk.
    pub fn is_runnable(&self) -> bool {
        matches!(self.letter, 'R' | 'D')
    }

    /// The CPU time that it has used since it had `ticks` clock ticks.
    pub fn cpu_time_since(&self, ticks: u64) -> Duration {
        Duration::from_secs(self.ticks.saturating_sub(ticks)) / TICKS_PER_SECOND
    }
}

/// The path of a `file` of the process or thread `pid`.
pub fn path(pid: u32, file: &str) -> String {
    format!("/proc/{pid}/{file}")
}

/// The path by which any process can open a `descriptor` of `pid` again.
pub fn descriptor_path(pid: u32, descriptor: impl Display) -> String {
    format!("/proc/{pid}/fd/{descriptor}")
}

/// The path by which this process can open `file` again, even if `/proc` belongs to another PID namespace.
pub fn own_descriptor_path(file: &impl AsRawFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// The path by which a confined process opens `file` again, which it has inherited under the same number.
pub fn inherited_path(file: &impl AsRawFd) -> String {
    format!("/proc/thread-self/fd/{}", file.as_raw_fd())
}

/// The target of a link such as `exe` or `cwd`.
pub fn link(pid: u32, name: &str) -> Option<PathBuf> {
    fs::read_link(path(pid, name)).ok()
}

/// Whether the process ignores this signal.
pub fn ignores(pid: u32, signal: Signal) -> bool {
    let mask = value(&path(pid, "status"), "SigIgn:").and_then(|mask| u64::from_str_radix(&mask, 16).ok());
    mask.is_some_and(|mask| mask >> (signal.as_raw() - 1) & 1 != 0)
}

/// A regular file that the children of this process inherit open for writing, apart from the standard streams.
pub fn inherited_file() -> Option<PathBuf> {
    use relive_sys::linux::constants::{O_ACCMODE, O_CLOEXEC};
    fs::read_dir("/proc/self/fd").ok()?.flatten().find_map(|entry| {
        let number = entry.file_name().to_str()?.parse::<u32>().ok().filter(|&number| number > 2)?;
        let flags = usize::from_str_radix(&value(&format!("/proc/self/fdinfo/{number}"), "flags:")?, 8).ok()?;
        let is_inherited = flags & O_ACCMODE != 0 && flags & O_CLOEXEC == 0;
        fs::read_link(entry.path()).ok().filter(|path| is_inherited && path.is_file())
    })
}

/// Whether the process has a thread that has not ended.
pub fn alive(pid: u32) -> bool {
    live_thread(pid).is_some()
}

/// A thread of the process that has not ended, preferably its main thread. Once the main thread has exited, `/proc` shows
/// the process as a zombie without memory.
pub fn live_thread(pid: u32) -> Option<u32> {
    let lives = |&tid: &u32| parse_stat(&path(tid, "stat")).is_some_and(|state| !matches!(state.letter, 'Z' | 'X'));
    Some(pid).filter(lives).or_else(|| threads(pid)?.find(lives))
}

/// Whether there is a process with this id, even a zombie. Unlike [`alive`], this reads no file.
pub fn exists(pid: u32) -> bool {
    Pid::from_raw(pid.cast_signed()).is_some_and(|pid| test_kill_process(pid).is_ok())
}

/// Whether no process of any user has this id.
pub fn is_gone(pid: u32) -> bool {
    Pid::from_raw(pid.cast_signed()).is_some_and(|pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH))
}

/// Whether the process runs and did not start before this one, as is true of every recorded process.
pub fn runs_and_is_younger(pid: u32) -> bool {
    let start_time = |fields: &[String]| fields.get(START_TIME)?.parse::<u64>().ok();
    let Some(stat) = fields(&path(pid, "stat")) else { return false };
    let is_younger = || start_time(&stat) >= fields("/proc/self/stat").and_then(|own| start_time(&own));
    alive(pid) && pid != std::process::id() && is_younger()
}

/// When the process started, in clock ticks since the boot.
pub fn start_time(pid: u32) -> Option<String> {
    fields(&path(pid, "stat"))?.into_iter().nth(START_TIME)
}

/// The name of a process, as `ps` shows it.
pub fn name(pid: u32) -> String {
    let name = fs::read(path(pid, "comm")).unwrap_or_else(|_| b"?".to_vec());
    String::from_utf8_lossy(name.strip_suffix(b"\n").unwrap_or(&name)).into_owned()
}

/// Removes the subfolders of `folder` that dead processes left. Their names are `prefix`, a process ID, and optionally
/// a dot and a suffix.
pub fn remove_stale_folders(folder: &Path, prefix: &str) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let maker = name.to_str().and_then(|name| name.strip_prefix(prefix)?.split('.').next()?.parse().ok());
        if maker.is_some_and(|pid| !alive(pid)) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Sends a signal to a process, ignoring errors.
pub fn signal(pid: u32, number: Signal) {
    if let Some(pid) = Pid::from_raw(pid as i32) {
        let _ = kill_process(pid, number);
    }
}

/// The state of a thread; `None` if it is gone.
pub fn thread_state(pid: u32, tid: u32) -> Option<ThreadState> {
    parse_stat(&format!("/proc/{pid}/task/{tid}/stat")).filter(|state| !matches!(state.letter, 'Z' | 'X'))
}

/// Returns the current parent of a process, or `None` if it has none or is gone.
pub fn parent(pid: u32) -> Option<u32> {
    let parent = fields(&path(pid, "stat"))?.get(1)?.parse().ok()?;
    (parent > 0).then_some(parent)
}

/// `pid`, its parent, and so on.
pub fn ancestors(pid: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(Some(pid), |&pid| parent(pid))
}

/// The NUL-terminated strings in a file of `/proc/PID`.
pub fn words_of(pid: u32, file: &str) -> Vec<OsString> {
    let bytes = fs::read(path(pid, file)).unwrap_or_default();
    let words = bytes.strip_suffix(b"\0").into_iter().flat_map(|words| words.split(|&byte| byte == 0));
    words.map(|word| OsStr::from_bytes(word).to_owned()).collect()
}

/// The environment with which a process was started.
pub fn variables_of(pid: u32) -> Vec<(OsString, OsString)> {
    let split = |entry: OsString| {
        let (name, value) = entry.as_bytes().split_at(entry.as_bytes().iter().position(|&byte| byte == b'=')?);
        Some((OsStr::from_bytes(name).to_owned(), OsStr::from_bytes(&value[1..]).to_owned()))
    };
    words_of(pid, "environ").into_iter().filter_map(split).collect()
}

/// The ids of the threads of a process; `None` if it is gone.
pub fn threads(pid: u32) -> Option<impl Iterator<Item = u32>> {
    let tasks = fs::read_dir(path(pid, "task")).ok()?;
    Some(tasks.filter_map(|task| task.ok()?.file_name().to_str()?.parse().ok()))
}

/// The descendants of `ancestor`, zombies included, each with the state of its main thread and the CPU time of all.
/// Parents come before their children. The processes in `except` and their descendants are left out.
pub fn descendants(ancestor: u32, except: &[u32]) -> Vec<(u32, ThreadState)> {
    let names = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.file_name());
    let pids = names.filter_map(|name| name.to_str()?.parse().ok()).filter(|pid| !except.contains(pid));
    let all: Vec<(u32, u32)> = pids.filter_map(|pid| Some((pid, parent(pid)?))).collect();
    let mut family = vec![ancestor];
    let mut next = 0;
    // The table is not read at one moment, so a reused process id could make a cycle.
    while let Some(&member) = family.get(next)
        && next <= all.len()
    {
        family.extend(all.iter().filter(|&&(_, parent)| parent == member).map(|&(pid, _)| pid));
        next += 1;
    }
    family[1..].iter().filter_map(|&pid| Some((pid, parse_stat(&path(pid, "stat"))?))).collect()
}

/// Returns the fields of a `stat` file after the command name, which may itself contain spaces and parentheses.
fn fields(path: &str) -> Option<Vec<String>> {
    let text = fs::read(path).ok()?;
    let text = String::from_utf8_lossy(&text);
    let (_, rest) = text.rsplit_once(')')?;
    Some(rest.split_ascii_whitespace().map(str::to_owned).collect())
}

fn parse_stat(path: &str) -> Option<ThreadState> {
    let fields = fields(path)?;
    let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
    Some(ThreadState { letter: fields.first()?.chars().next()?, ticks: number(11)? + number(12)? })
}

/// The first word after `key` in a file that has a line for each key.
pub(crate) fn value(path: &str, key: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next().map(str::to_owned)
}

/// Reads a number of kilobytes from a `file` of process `pid`, and returns it in bytes.
pub fn memory_bytes(pid: u32, file: &str, key: &str) -> Option<u64> {
    Some(value(&path(pid, file), key)?.parse::<u64>().ok()? * 1024)
}

/// Returns how many bytes a process has written to any descriptor (`wchar`), or 0 if `/proc` does not say.
pub fn bytes_written(pid: u32) -> u64 {
    value(&path(pid, "io"), "wchar:").and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Returns the mask of signals that this process ignores, with bit 0 for signal 1. Returns 0 if `/proc` does not say.
pub fn ignored_signals() -> u64 {
    value("/proc/self/status", "SigIgn:").and_then(|mask| u64::from_str_radix(&mask, 16).ok()).unwrap_or(0)
}

/// Whether a debugger is attached to the process.
pub fn is_traced(pid: u32) -> bool {
    value(&path(pid, "status"), "TracerPid:").is_some_and(|tracer| tracer != "0")
}

/// The system call a sleeping thread is in; `None` while it runs.
pub fn system_call(pid: u32, tid: u32) -> Option<SystemCall> {
    let text = fs::read_to_string(format!("/proc/{pid}/task/{tid}/syscall")).ok()?;
    let fields: Vec<&str> = text.split_ascii_whitespace().collect();
    let hex = |index: usize| u64::from_str_radix(fields.get(index)?.strip_prefix("0x")?, 16).ok();
    let arguments = [hex(1)?, hex(2)?, hex(3)?, hex(4)?];
    Some(SystemCall { number: fields.first()?.parse().ok()?, arguments, stack: hex(7)?, pc: hex(8)? })
}

/// The system call in which a thread is blocked, from `/proc/PID/task/TID/syscall`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SystemCall {
    /// The system call number; -1 if the thread is blocked outside any system call.
    pub number: i64,
    /// The first four arguments.
    pub arguments: [u64; 4],
    /// Stack pointer.
    pub stack: u64,
    /// Program counter.
    pub pc: u64,
}

#[cfg(test)]
mod tests {
    use super::{alive, is_traced, system_call, thread_state};
    use std::process::{Command, Stdio};

    #[test]
    fn a_sleeping_child_is_alive_in_its_call_and_a_zombie_is_not() {
        let mut child = Command::new("/bin/cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let pid = child.id();
        assert!(alive(pid) && !is_traced(pid));
        while thread_state(pid, pid).unwrap().letter != 'S' || system_call(pid, pid).is_none_or(|call| call.number != 0)
        {
            std::thread::yield_now();
        }
        assert_eq!(system_call(pid, pid).unwrap().arguments[0], 0);
        child.kill().unwrap();
        while alive(pid) {
            std::thread::yield_now();
        }
        assert_eq!(thread_state(pid, pid), None);
        child.wait().unwrap();
        assert!(!alive(pid));
    }
}
