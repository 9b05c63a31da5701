//! Replays a guest under gdb with a breakpoint, a step, a watchpoint and memory inspection, and checks that it still
//! does what was recorded.
//!
//! The guest's transcript at the time of the stop must be a prefix of its transcript in the recording.

use super::Recording;
use super::registry::Guest;
use super::run::Ended;

/// A breakpoint that several threads hit, and a step.
const STOP: &[&str] = &[
    "set confirm off",
    "handle SIGUSR1 nostop noprint pass",
    "set print repeats unlimited",
    "set print null-stop on",
    "break worker",
    "run",
    "next",
    "delete",
];
/// A watchpoint on memory that all threads write. It is not used in a guest that forks: gdb 13 detaches from a child
/// with the watchpoint still in its debug registers, and also loses its breakpoints in the parent.
const WATCH: &[&str] = &["watch transcript.effects", "continue", "continue", "continue"];
/// Prints that memory, then continues to the end.
const INSPECT: &[&str] = &["print transcript.effects", "print transcript.first", "delete", "continue"];

/// Replays `recording` under gdb and compares the result with the recorded run.
pub fn check(guest: &Guest, recording: &Recording) -> Result<(), String> {
    let mut options = vec!["--gdb", "--gdb-batch"];
    let watch = if guest.gdb_watch { WATCH } else { &[] };
    for command in [STOP, watch, INSPECT].concat() {
        options.extend(["--gdb-command", command]);
    }
    let debugged = recording.replay(&options);
    judge(guest, &recording.ended, &debugged)
        .map_err(|cause| format!("{} under gdb: {cause}\n{}{}", guest.name, debugged.text(), debugged.stderr))
}

fn judge(guest: &Guest, recorded: &Ended, debugged: &Ended) -> Result<(), String> {
    let text = debugged.text();
    let has = |words: &str| if text.contains(words) { Ok(()) } else { Err(format!("gdb did not print `{words}`")) };
    has("Breakpoint 1, worker (")?;
    if guest.gdb_watch {
        has("hit Hardware watchpoint 2: transcript.effects")?;
    }
    match recorded.status {
        Some(0) => has("exited normally]")?,
        Some(status) => has(&format!("exited with code {status:02o}]"))?,
        None => return Err("the recording did not end".to_owned()),
    }
    let recorded = recorded.text();
    // gdb writes to the same pipe, so a guest's line can start in the middle of one of gdb's.
    if let Some(missing) = recorded.lines().find(|line| !text.contains(line)) {
        return Err(format!("the line `{missing}` of the recording is missing"));
    }
    let printed = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let (effects, first) = (printed("$1 = "), printed("$2 = ").trim_matches('"'));
    if effects.parse() != Ok(first.len()) || (first.is_empty() && guest.gdb_watch) {
        return Err(format!("gdb printed `{first}` for {effects} effects"));
    }
    let whole = recorded.lines().next().and_then(|line| line.split(' ').next_back()).unwrap_or_default();
    if whole.starts_with(first) { Ok(()) } else { Err(format!("`{first}` is not a prefix of `{whole}`")) }
}
