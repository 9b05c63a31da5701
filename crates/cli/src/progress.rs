//! The progress bar for packing and unpacking a trace.

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar, which is drawn only on a terminal.
pub(crate) fn bar(what: &'static str, quiet: bool) -> ProgressBar {
    let bar = if quiet { ProgressBar::hidden() } else { ProgressBar::new(0) };
    let style = ProgressStyle::with_template("{prefix} {wide_bar} {binary_bytes} of {binary_total_bytes}");
    bar.with_prefix(what).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

pub(crate) fn advance(bar: &ProgressBar, done: u64, all: u64) {
    bar.set_length(all);
    bar.set_position(done);
}
