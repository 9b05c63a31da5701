//! Finds and ends the processes of a replay.

use relive_control_block::control_block::ControlBlock;
use relive_processes::procfs;
use relive_trace::control::{IN_USE, mode};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::{Acquire, SeqCst};

/// Returns the IDs of the replay's remaining processes.
pub fn processes_of(shared: &ControlBlock) -> BTreeSet<u32> {
    let slots = shared.control().processes.iter().filter(|slot| slot.state.load(Acquire) == IN_USE);
    let turns = shared.turns().iter().map(|slot| slot.pid.load(Acquire));
    let pids: BTreeSet<u32> = slots.map(|slot| slot.pid.load(Acquire)).chain(turns).collect();
    pids.into_iter().filter(|&pid| pid != 0 && shared.is_mapped_by(pid)).collect()
}

/// Kills all processes of the replay. A process that registers later sees the closed mode and ends itself.
pub fn kill_all(shared: &ControlBlock) {
    shared.control().mode.store(mode::CLOSED, SeqCst);
    for pid in processes_of(shared) {
        procfs::signal(pid, Signal::KILL);
    }
}
