//! Lets relive stand in for a test, so that the test's runner sees no difference.
//!
//! # Safety
//! The closures that run before `execve` only make system calls.
#![expect(unsafe_code, reason = "`pre_exec` is unsafe")]

use crate::file_limit::ProgramLimit;
use crate::launch::inherited;
use crate::launch::supervise::Outcome;
use crate::program_names::without_hash;
use relive_sys::linux::signal::{bit, restore_default_action, unblock};
use rustix::process::{
    DumpableBehavior, Signal, getpid, getppid, set_dumpable_behavior, set_parent_process_death_signal,
};
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// The options whose value selects a test. Other frameworks take it as a word of its own.
const FILTERS: [&str; 5] = ["--gtest_filter=", "-test.run=", "--run_test=", "--test-case=", "-Dtest="];
/// The options of test runners and interpreters after which a word is a test, a filter or a file.
const BEFORE_TESTS: [&str; 12] =
    ["--", "--exact", "--nocapture", "--ignored", "--test", "-run", "-test.run", "-c", "-m", "-q", "-v", "-x"];
const NAME_CHARACTERS_MAX: usize = 120;

/// A file name for the test that `command` runs: its program, and the words that may select a test.
///
/// A setting may hold a secret, and a name gets into more logs than a trace does. So the name has no word that may be the
/// value of an unknown option, and none that looks like a setting or an address with credentials.
pub fn test_name(command: &[OsString]) -> String {
    let mut parts = Vec::new();
    let mut may_be_value = false;
    for word in command.iter().map(|word| word.to_string_lossy()) {
        let is_option = word.starts_with('-');
        // Such a word may be a command line of its own, as after `sh -c`.
        let is_setting = word.contains(['=', '@']) || word.contains("://") || word.contains(" -");
        if let Some(test) = FILTERS.iter().find_map(|filter| word.strip_prefix(filter)) {
            parts.push(test.to_owned());
        } else if !is_option && !is_setting && !may_be_value {
            parts.extend(word.rsplit('/').find(|part| !part.is_empty()).map(|it| without_hash(it).to_owned()));
        }
        may_be_value = is_option && !word.contains('=') && !BEFORE_TESTS.contains(&&*word);
    }
    let whole = parts.join("-").replace("::", ".");
    let pieces = whole.split(|letter: char| !letter.is_ascii_alphanumeric() && !"_.".contains(letter));
    let pieces: Vec<&str> = pieces.map(|piece| piece.trim_matches('.')).filter(|piece| !piece.is_empty()).collect();
    if pieces.is_empty() { "test".to_owned() } else { pieces.join("-").chars().take(NAME_CHARACTERS_MAX).collect() }
}

/// Makes the process of `command` die with the calling thread. `SIGKILL` cannot be forwarded in any other way.
pub fn tie(command: &mut Command) {
    let parent = getpid();
    let prepare = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
    };
    // SAFETY: see the top of the file.
    unsafe { command.pre_exec(prepare) };
}

/// Replaces this process by `command`, with the signals and the limit that relive has inherited. Returns only on failure.
pub fn become_unrecorded(command: &[OsString]) -> io::Error {
    let signals = inherited::signals();
    let prepare = move || {
        signals.install();
        Ok(())
    };
    let _limit = ProgramLimit::enter();
    let mut program = Command::new(&command[0]);
    // SAFETY: see the top of the file.
    unsafe { program.pre_exec(prepare) };
    program.args(&command[1..]).exec()
}

/// Dies of the signal that has killed the test. Otherwise returns the status to exit with.
pub fn end_as(outcome: Outcome) -> u8 {
    if let Outcome::Killed(signal) = outcome {
        // A core file of relive would replace that of the test.
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        restore_default_action(signal.cast_unsigned());
        unblock(bit(signal.cast_unsigned()));
        crate::syscalls::kill(std::process::id(), signal);
    }
    outcome.exit_status()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_has_the_test_and_is_safe_to_type() {
        for (command, name) in [
            ("/t/deps/bank-0123456789abcdef --exact tests::pays --nocapture", "bank-tests.pays"),
            ("./unit --gtest_filter=Sizes/Queue.Wraps/2 --gtest_color=no", "unit-Sizes-Queue.Wraps-2"),
            ("/tmp/b001/cache.test -test.timeout=10m0s -test.run=^TestGet$", "cache.test-TestGet"),
            ("env TOKEN=abc pytest -q tests/ .", "env-pytest-tests"),
            ("./db --password hunter2 -p swordfish --exact logs_in", "db-logs_in"),
            ("./db postgres://me:hunter2@host me:hunter2@host", "db"),
            (".. $(\n) `;", "test"),
        ] {
            assert_eq!(super::test_name(&command.split(' ').map(Into::into).collect::<Vec<_>>()), name);
        }
        assert_eq!(super::test_name(&["a".repeat(500).into()]).len(), 120);
    }
}
