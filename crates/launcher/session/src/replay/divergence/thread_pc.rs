//! Finds the current source location of a thread that is not waiting at a recorded event, for divergence reports.
//!
//! A running thread is stopped briefly with ptrace. That is allowed only in a replay that has already failed.

use super::symbolize::Symbolizer;
use relive_processes::procfs::{system_call, thread_state};
use relive_processes::syscalls::position_of_running;
use std::time::{Duration, Instant};

/// How long a thread may take to go to sleep after it has reported a divergence. After that the report may silently
/// lack the source line.
const SLEEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Like [`thread`], for a thread that has reported a divergence and is about to sleep.
///
/// This waits for that sleep. Until then the thread may be on the translator's stack, which does not lead to the
/// program's call.
pub(crate) fn diverged_thread(places: &mut Symbolizer, pid: u32, tid: u32) -> Option<String> {
    let start = Instant::now();
    while matches!(thread_state(pid, tid)?.letter, 'R' | 'S' | 'D') && start.elapsed() < SLEEP_TIMEOUT {
        if let Some(call) = system_call(pid, tid) {
            return places.thread_location(call.pc, call.stack);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    thread(places, pid, tid)
}

/// Returns the source location of thread `tid`, if it can be determined.
pub(crate) fn thread(places: &mut Symbolizer, pid: u32, tid: u32) -> Option<String> {
    if thread_state(pid, tid)?.letter == 'R' {
        let position = position_of_running(tid).ok()?;
        return places.thread_location(position.pc, position.stack);
    }
    let call = system_call(pid, tid)?;
    places.thread_location(call.pc, call.stack)
}

#[cfg(test)]
mod tests {
    use super::thread;
    use crate::replay::divergence::symbolize::Symbolizer;
    use std::process::{Command, Stdio};

    #[test]
    fn a_running_and_a_sleeping_process_are_located() {
        let busy = Command::new("/bin/sh").args(["-c", "while :; do :; done"]).spawn();
        let idle = Command::new("/bin/cat").stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
        for child in [busy, idle] {
            let mut child = child.unwrap();
            let mut found = None;
            while found.is_none() {
                found = thread(&mut Symbolizer::of(child.id()), child.id(), child.id());
            }
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}
