//! The list of threads with their names, for `qXfer:threads:read`.

use super::target::{Debuggee, tid_of};
use relive_debuginfo::printable::is_unprintable;
use relive_trace::control::debugger::THREAD_NAME_BYTES;
use std::fmt::Write as _;

pub(super) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

impl Debuggee<'_> {
    /// The name that the program has given to `thread`, or that it has inherited.
    pub(super) fn thread_name(&self, thread: u32) -> Option<String> {
        let mut bytes = [0; THREAD_NAME_BYTES];
        self.memory.as_ref()?.read(self.view(thread)?.name, &mut bytes);
        let name = String::from_utf8_lossy(bytes.split(|&byte| byte == 0).next()?);
        // XML has no way to write these, and gdb would print them.
        let is_forbidden = |letter: char| is_unprintable(letter) || matches!(letter, '\u{fffe}' | '\u{ffff}');
        Some(name.replace(is_forbidden, "?")).filter(|name| !name.is_empty())
    }

    pub(super) fn thread_list(&self) -> String {
        let mut list = String::new();
        let process = if self.client.is_multiprocess { format!("p{:x}.", self.pid()) } else { String::new() };
        for thread in self.threads() {
            let name = self
                .rank
                .map(|rank| format!("rank {rank}"))
                .or_else(|| self.thread_name(thread))
                .map_or_default(|name| format!(r#" name="{}""#, escaped(&name)));
            let _ =
                write!(list, r#"<thread id="{process}{:x}"{name}>{}</thread>"#, tid_of(thread), self.progress(thread));
        }
        list
    }
}
