//! Writes the script with which gdb stops the two threads of a race under ptrace.
//!
//! The replay runs natively, at full speed, up to each thread's last event before its access. If the count of hits
//! is large, the thread counts most hits itself under binary translation (`crates/program/rt/src/tools/dbi/counting.rs`). It
//! then calls an empty function of the runtime on which gdb has a breakpoint, and gdb counts the remaining hits.
//!
//! The two accesses are unordered, so the one reached first is called the first. Neither thread is held back, because
//! that could keep the other from reaching its access.

use relive_checkpoints::race_stops::RaceStops;
use relive_processes::private_folder;
use relive_trace::control::{GDB_HITS_MAX, STOPS, Stop};
use std::fmt::Write as _;
use std::io;
use std::path::PathBuf;
use tempfile::TempDir;

/// A gdb script in a temporary folder. Dropping it removes the folder.
#[derive(Debug)]
pub(crate) struct Script<'a> {
    race: &'a RaceStops,
    folder: TempDir,
}

/// gdb commands that pass the program's signals on without stopping, except those that usually mean a crash.
const SIGNALS: &str = "handle all nostop noprint pass\nhandle SIGSEGV SIGBUS SIGFPE SIGABRT stop print\n";

impl<'a> Script<'a> {
    /// Writes the script for `race`, which ends with the command `start`.
    pub(crate) fn write(race: &'a RaceStops, start: &str) -> io::Result<Self> {
        let script = Self { race, folder: private_folder::temporary("relive-gdb-")? };
        private_folder::write(&script.path(), script.commands(start))?;
        Ok(script)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.folder.path().join("gdb")
    }

    fn commands(&self, start: &str) -> String {
        const FUNCTIONS: [&str; STOPS] = ["relive_at_first_access", "relive_at_second_access"];
        let mut text = format!("{SIGNALS}set breakpoint pending on\nset $relive_met = 0\n");
        for (which, function) in FUNCTIONS.iter().enumerate() {
            let _ = writeln!(text, "tbreak {function}\ncommands\nsilent\n{}end", self.commands_after_event(which));
        }
        text.push_str("set breakpoint pending auto\n");
        text.push_str(start);
        text.push('\n');
        text
    }

    /// Returns the gdb commands to run when the thread calls its breakpoint function. That function's argument is the
    /// number of hits left.
    fn commands_after_event(&self, which: usize) -> String {
        let Stop { instruction, counted, count, .. } = self.race.stops[which];
        let here = self.announcement(which);
        let ignore = format!(
            "if $rdi > 1\nignore $bpnum $rdi - 1\nend\nif $rdi > {GDB_HITS_MAX}\n\
             printf \"relive: gdb is counting %lu hits of an instruction; this takes a while\\n\", $rdi\nend\n"
        );
        match count {
            0 if counted == instruction => here,
            0 => format!("{}continue\n", stop_at(instruction, "", &here)),
            _ if counted == instruction => format!("{}continue\n", stop_at(instruction, &ignore, &here)),
            _ => {
                let last = format!("silent\n{}continue\n", stop_at(instruction, "", &here));
                format!("{}continue\n", stop_at(counted, &ignore, &last))
            }
        }
    }

    /// Returns the gdb commands that announce access `which`.
    fn announcement(&self, which: usize) -> String {
        let [first, second] = [true, false].map(|is_first| self.race.message(which, is_first));
        format!(
            "set $relive_met = $relive_met + 1\nif $relive_met == 1\n\
             echo relive: {first}\\n\nelse\necho relive: {second}\\n\nend\n"
        )
    }
}

/// Returns the gdb commands for a temporary breakpoint in the current thread only. `ignored` sets its ignore count, and
/// `then` runs when it triggers.
fn stop_at(address: u64, ignored: &str, then: &str) -> String {
    format!("eval \"tbreak *{address:#x} thread %d\", $_thread\n{ignored}commands $bpnum\n{then}end\n")
}
