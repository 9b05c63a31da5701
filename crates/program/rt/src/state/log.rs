//! Writes messages to stderr from inside the recorded process, and blocks threads that cannot continue.
//!
//! Nothing here may allocate or use stdio.

use super::control;
use core::fmt::{self, Write};
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::{signal, syscall};
use relive_trace::control::flag;
use relive_trace::interference::Kind;

const STDERR: u32 = 2;

struct Line {
    bytes: [u8; 400],
    len: usize,
}

impl Write for Line {
    fn write_str(&mut self, s: &str) -> fmt::Result {
        // A name from the program must not control the terminal.
        for letter in s.chars().map(|letter| if letter.is_control() { '?' } else { letter }) {
            if self.len + letter.len_utf8() < self.bytes.len() {
                self.len += letter.encode_utf8(&mut self.bytes[self.len..]).len();
            }
        }
        Ok(())
    }
}

impl Line {
    /// A text that doesn't fit is truncated.
    fn of(text: fmt::Arguments<'_>) -> Self {
        let mut line = Self { bytes: [0; 400], len: 0 };
        // `write_str` never fails.
        let _ = line.write_fmt(text);
        line
    }

    fn text(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Writes one line, `relive: …`, to the program's stderr. If a test has redirected that, or the program's limit on file size
/// forbids the write, the launcher gets the line instead.
pub fn line(text: fmt::Arguments<'_>) {
    if is_test() && is_redirected() {
        return tell_launcher(text);
    }
    let mut line = Line::of(format_args!("relive: {text}"));
    line.bytes[line.len] = b'\n';
    if signal::write_unsignalled(STDERR, &line.bytes[..=line.len]) == syscall::EFBIG && control::control().is_some() {
        tell_launcher(text);
    }
}

fn is_test() -> bool {
    control::control().is_some_and(|control| control.flags & flag::TEST != 0)
}

/// Whether the process has another stderr than the launcher.
fn is_redirected() -> bool {
    let Some(control) = control::control() else { return false };
    let launchers = control.outputs[1].each_ref().map(|word| word.load(Ordering::Relaxed));
    syscall::file_identity(STDERR) != Some(launchers)
}

/// Writes a line about a process that is not recorded. If the program has redirected its stderr, the launcher repeats
/// the line.
pub fn unrecorded(text: fmt::Arguments<'_>) {
    super::footprint::need_to_be_alone(&[b"whatever a process uses that is not recorded"]);
    line(text);
    if !is_test() && is_redirected() {
        tell_launcher(text);
    }
}

/// Gives the launcher a line to print.
pub(crate) fn tell_launcher(text: fmt::Arguments<'_>) {
    control::control_block().children.keep_warning(Line::of(text).text());
}

/// Tells the launcher that the recording may have changed the program's verdict. `text` is a clause for a message.
pub fn interferes(kind: Kind, text: fmt::Arguments<'_>) {
    if let Some(control) = control::control() {
        control.interference[kind as usize].set(Line::of(text).text());
    }
}

/// Writes a line about a failure of relive itself, and ends the process with the status for such failures.
pub fn fail(text: fmt::Arguments<'_>) -> ! {
    interferes(Kind::OwnFailure, text);
    line(text);
    syscall::exit_group(125)
}

/// Blocks the calling thread until the process ends.
pub fn hold() -> ! {
    static NEVER: AtomicU32 = AtomicU32::new(0);
    loop {
        // The thread wakes only to check that the launcher is alive.
        syscall::futex_wait(&NEVER, 0, Some(1000));
        exit_if_orphaned();
    }
}

/// Blocks a process that is missing from the recording. It polls for the end of the replay more often than [`hold`],
/// because its parent may wait for it, and the launcher does not know it and so does not kill it.
pub fn hold_unknown() -> ! {
    static NEVER: AtomicU32 = AtomicU32::new(0);
    loop {
        // The period bounds how long the process outlives the launcher.
        syscall::futex_wait(&NEVER, 0, Some(20));
        exit_if_orphaned();
    }
}

/// Exits with status 125 if the replay is over or its launcher has died. Nothing else would end the process, and what
/// it waits for may never happen.
pub fn exit_if_orphaned() {
    if control::is_over() || control::has_lost_launcher() {
        syscall::exit_group(125);
    }
}
