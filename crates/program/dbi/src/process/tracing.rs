//! Lets a clone that shares the memory stop another thread with `ptrace`, as the sanitizers' leak check does.
//!
//! Both run under translation. If the thread stopped while it held a lock of the translator, the clone would wait for that
//! lock for ever. So the clone holds the locks until the thread has stopped.

use crate::engine::Engine;
use crate::host::Host;
use crate::spill_area::Area;
use crate::tool::Tool;
use relive_sys::linux::constants::{P_PID, WALL, WEXITED, WNOWAIT, WSTOPPED, neg_errno};
use relive_sys::linux::syscall::number::{PTRACE, WAITID};
use relive_sys::linux::syscall::syscall6;

const PTRACE_ATTACH: u64 = 16;
const PTRACE_INTERRUPT: u64 = 0x4207;

/// Whether this request of `ptrace` stops its target.
pub(super) fn stops_target(request: u64) -> bool {
    matches!(request, PTRACE_ATTACH | PTRACE_INTERRUPT)
}

/// Leaves the stop to be reported to the program's own wait.
fn await_stop(target: usize) {
    let options = WSTOPPED | WEXITED | WNOWAIT | WALL;
    // SAFETY: without pointers, the call writes no memory.
    while unsafe { syscall6(WAITID, P_PID, target, 0, options, 0, 0) } == neg_errno::EINTR {}
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Makes the program's call of `ptrace`, whose request [stops its target](stops_target), and returns its result.
    pub(super) fn stop_target(&self, area: &Area) -> i64 {
        let [request, target] = [0, 1].map(|index| area.argument(index) as usize);
        let mut result = 0;
        self.around_fork(|| {
            self.host.around_fork(&mut || {
                // SAFETY: the program's own call. These requests ignore their other arguments.
                result = unsafe { syscall6(PTRACE, request, target, 0, 0, 0, 0) };
                if result == 0 {
                    await_stop(target);
                }
            });
            false
        });
        result as i64
    }
}
