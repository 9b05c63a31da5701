//! `RELIVE_LOG=debug`: prints what the crates of the launcher pass to `log::debug!` on standard error.
//!
//! Callers log paths, counts and decisions, and never the program's arguments, environment or data. The logger opens no
//! descriptor and tells the runtime nothing, so the program runs as it does without the log.

use crate::message;
use log::{LevelFilter, Log, Metadata, Record};
use relive_debuginfo::printable::is_unprintable;
use relive_processes::ENV_LOG;
use relive_processes::redact::Pattern;
use std::cmp::Reverse;
use std::time::Instant;

struct Logger {
    started: Instant,
    /// The values that `--redact-env` hides, which a path may contain. The longest is first, as it may contain another.
    secrets: Vec<String>,
}

/// Switches the log on if the user has asked for it. The values of the variables that match `redacted` stay out of it.
pub(crate) fn start(redacted: &[Pattern]) {
    let setting = std::env::var_os(ENV_LOG).unwrap_or_default();
    if setting.is_empty() {
        return;
    }
    let Ok(level) = setting.to_string_lossy().parse::<LevelFilter>() else {
        return message::say(format_args!("ignoring {ENV_LOG}: it is not a log level; set it to debug, trace or off"));
    };
    let mut secrets = Vec::new();
    for (name, value) in std::env::vars_os() {
        if !value.is_empty() && redacted.iter().any(|pattern| pattern.matches(&name)) {
            secrets.push(value.to_string_lossy().into_owned());
        }
    }
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    let logger = Box::leak(Box::new(Logger { started: Instant::now(), secrets }));
    if log::set_logger(logger).is_ok() {
        log::set_max_level(level);
    }
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // Other crates may log the program's data, as gdbstub does with its packets.
        metadata.target().starts_with("relive")
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let mut text = record.args().to_string();
        for secret in &self.secrets {
            text = text.replace(secret, "[redacted]");
        }
        let text = text.replace(is_unprintable, " ");
        let seconds = self.started.elapsed().as_secs_f64();
        // The process ID tells apart the ranks of an MPI job, which share their standard error.
        message::say(format_args!("debug: [{} {seconds:.3}s {}] {text}", std::process::id(), record.target()));
    }

    fn flush(&self) {}
}
