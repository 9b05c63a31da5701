//! Finds the processes of a pass that the control block does not list: children that are between a fork or an `execve` and
//! the start of their runtime. If they outlived their pass, they would run unrecorded, or join the next one.

use super::Pass;
use relive_processes::procfs;
use rustix::process::{Pid, Signal, getpgid, getpgrp};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

fn group_of(pid: u32) -> Option<u32> {
    let group = getpgid(Some(Pid::from_raw(pid.cast_signed())?)).ok().filter(|&group| group != getpgrp())?;
    Some(group.as_raw_pid().cast_unsigned())
}

impl Pass<'_> {
    /// The process groups in which such a child can be. Each image begins its own once it is listed, as the `live` ones are.
    pub(super) fn groups(&self, live: &BTreeSet<u32>) -> BTreeSet<u32> {
        if self.replayer.recording().processes().count() == 1 && self.link().has_forked.load(Relaxed) == 0 {
            return BTreeSet::new();
        }
        let listed = self.shared.turns().iter().map(|slot| slot.pid.load(Acquire));
        live.iter().copied().filter_map(group_of).chain(listed).collect()
    }

    /// Kills the launcher's descendants in `groups`, except for the checkpoints, and waits until they have ended.
    pub(super) fn kill_strays(&self, groups: &BTreeSet<u32>) {
        if groups.is_empty() {
            return;
        }
        let frozen: Vec<u32> = self.checkpoints.pids().collect();
        loop {
            let all = procfs::descendants(std::process::id(), &frozen).into_iter().map(|(pid, _)| pid);
            let is_stray = |&pid: &u32| group_of(pid).is_some_and(|it| groups.contains(&it)) && procfs::alive(pid);
            let strays: Vec<u32> = all.filter(is_stray).collect();
            if strays.is_empty() {
                return;
            }
            for pid in strays {
                procfs::signal(pid, Signal::KILL);
            }
            std::thread::yield_now();
        }
    }
}
