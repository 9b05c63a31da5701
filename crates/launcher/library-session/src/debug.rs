//! gdb on a replay at the library level. There is no watchdog, so a breakpoint may hold the replay for any time.

use crate::control::Control;
use crate::family::Family;
use crate::replay::TICK;
use crate::watchdog::reported;
use crate::{Divergence, LibraryError, Replay, Tape, command};
use relive_processes::launch::gdb::{Debugger, add_commands, carry, env_wrapper, set_wrapper};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild, Woken};
use relive_processes::procfs;
use relive_processes::program::Program;
use relive_tape::control::{PAUSED, RESTART_VARIABLE};
use relive_tape::header::Kind;
use relive_tape::{hash, part_id};
use relive_trace::library::Part;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Runs the replay with gdb on process number `process`, which may be `None` if the trace has only one program. Calls
/// `report` for each divergence. Returns how gdb ended.
///
/// # Errors
/// [`LibraryError`] if the process is not in the replay, or if gdb or a command cannot start.
pub fn debug(
    replay: &Replay<'_>,
    process: Option<u32>,
    debugger: &Debugger<'_>,
    report: &dyn Fn(&Divergence),
) -> Result<Outcome, LibraryError> {
    let refuse = |why: String| LibraryError::Refused { action: "debug", path: replay.trace.folder().to_owned(), why };
    let is_replayed = |tape: &&Tape| replay.parts.iter().any(|part| part_id(&part.name) == tape.header.part);
    let all = || replay.trace.of_kind(Kind::Process);
    let programs: Vec<&Tape> = all().filter(is_replayed).filter(|tape| tape.header.parent == 0).collect();
    let target = match (process, &programs[..]) {
        (None, [only]) => only,
        (None, _) => {
            return Err(refuse(
                "it has several programs; name one with --process N, as `relive stats` lists them".into(),
            ));
        }
        (Some(number), _) => {
            let found = all().nth(number as usize).filter(is_replayed);
            found.ok_or_else(|| {
                refuse(format!("process {number} is not in this replay; `relive stats` lists the processes"))
            })?
        }
    };
    let control = Control::for_replay(replay)?;
    let held = BlockedSignals::new().map_err(LibraryError::of("start", "gdb"))?;
    let family = Family::with_orphans();
    let session = || {
        let is_whole = process.is_none() && replay.parts.len() == 1;
        let (mut gdb, pid) = match executable_of(replay.parts[0], target) {
            Some(executable) if is_whole => (starting(replay, &control, executable, debugger)?, None),
            _ => attaching(replay, &control, &held, target, debugger).map(|(gdb, pid)| (gdb, Some(pid)))?,
        };
        serve(replay, &control, &held, (command::start(&mut gdb, &held)?, pid), report)
    };
    let outcome = session();
    family.kill();
    outcome
}

/// The executable of the part's command, if that is the program of `target` and not a script or wrapper around it.
fn executable_of(part: &Part, target: &Tape) -> Option<PathBuf> {
    let words: Vec<OsString> = part.command.iter().map(|word| word.0.clone()).collect();
    let path = part.environment.iter().find(|(name, _)| name.0 == "PATH").map(|(_, value)| value.as_os_str());
    let program = Program::find_as(&words, path, command::folder(part)).ok()?;
    let file = std::fs::canonicalize(command::folder(part).join(&program.path)).ok()?;
    (hash(0, file.file_name()?.as_encoded_bytes()) == target.header.identity[0]).then_some(program.path)
}

/// Builds a gdb command that starts the program at each `run`.
fn starting(
    replay: &Replay<'_>,
    control: &Control<'_>,
    executable: PathBuf,
    debugger: &Debugger<'_>,
) -> Result<Command, LibraryError> {
    let part = replay.parts[0];
    let mut entries: Vec<OsString> = vec![format!("{}=1", RESTART_VARIABLE.to_string_lossy()).into()];
    let variables = command::environment(part, replay.runtime, control)?;
    entries.extend(variables.into_iter().map(|(name, value)| [name, value].join("=".as_ref())));
    let mut gdb = Command::new("gdb");
    gdb.arg("-q").current_dir(command::folder(part));
    let carriers = carry(&mut gdb, entries);
    set_wrapper(&mut gdb, env_wrapper(&carriers));
    add_commands(&mut gdb, None, debugger);
    gdb.arg("--args").arg(executable).args(part.command[1..].iter().map(|word| &word.0));
    Ok(gdb)
}

/// Starts the replay and waits until `target` has started and paused. Returns a gdb command that attaches to it, and
/// its pid.
fn attaching(
    replay: &Replay<'_>,
    control: &Control<'_>,
    held: &BlockedSignals,
    target: &Tape,
    debugger: &Debugger<'_>,
) -> Result<(Command, u32), LibraryError> {
    control.set(PAUSED, target.header.id);
    // The terminal belongs to gdb, and Ctrl-C must reach only gdb.
    let running = replay.start(control, held, &mut |_, command| {
        command.stdin(Stdio::null()).process_group(0);
        Ok(())
    })?;
    loop {
        let has_ended = running.iter().all(|part| !procfs::alive(part.child.pid()));
        if let Some(slot) =
            control.progress().iter().find(|slot| slot.tape.header.id == target.header.id && slot.pid != 0)
        {
            let mut gdb = Command::new("gdb");
            gdb.args(["-q", "-p", &slot.pid.to_string()]);
            add_commands(&mut gdb, None, debugger);
            return Ok((gdb, slot.pid));
        }
        held.to_forward();
        let divergence = reported(replay.trace, control)?.map(|divergence| divergence.headline);
        if has_ended || divergence.is_some() || held.termination_signal().is_some() {
            let cause = divergence.map_or_default(|headline| format!(": {headline}"));
            let why = format!("the replay ended before {} started{cause}", replay.trace.describe(target));
            return Err(LibraryError::Refused { action: "debug", path: replay.trace.folder().to_owned(), why });
        }
        std::thread::sleep(TICK);
    }
}

/// Waits for gdb to exit. Releases the paused process once gdb has attached, and reports divergences.
fn serve(
    replay: &Replay<'_>,
    control: &Control<'_>,
    held: &BlockedSignals,
    (gdb, mut paused): (SupervisedChild, Option<u32>),
    report: &dyn Fn(&Divergence),
) -> Result<Outcome, LibraryError> {
    let mut had_diverged = false;
    loop {
        let woken = gdb.wait(held, None, Some(TICK)).map_err(LibraryError::of("wait for", "gdb"))?;
        if paused.take_if(|&mut pid| procfs::is_traced(pid)).is_some() {
            control.set(PAUSED, 0);
        }
        let divergence = reported(replay.trace, control)?;
        if let Some(divergence) = &divergence
            && !had_diverged
        {
            report(divergence);
        }
        had_diverged = divergence.is_some();
        if let Woken::Ended(outcome) = woken {
            return Ok(outcome);
        }
    }
}
