//! Finds the programs that relive could start, but that would then crash, or would not have their native verdict.

use super::Obstacle;
use super::scratch::{Scratch, each_pointer, read_text, text};
use crate::state::control;
use crate::state::parent_link::value_of;
use relive_sys::image::sanitizer::{Sanitizer, leak_setting};
use relive_sys::linux::tight_limit::TightLimit;
use relive_trace::control::flag;

/// Why a program must run unrecorded that has the sanitizer `linked`, and is about to get `environment`.
pub(super) fn obstacle(linked: Option<Sanitizer>, environment: usize, scratch: &mut Scratch) -> Option<Obstacle> {
    let (mut sanitizer, mut of_asan, mut of_lsan) = (linked, None, None);
    each_pointer(environment, |_, address| {
        if read_text(address, &mut scratch.next).is_some() {
            let entry = text(&scratch.next);
            if let Some(list) = value_of(entry, "LD_PRELOAD") {
                sanitizer = sanitizer.or(Sanitizer::preloaded_by(list.to_bytes()));
            } else if let Some(options) = value_of(entry, "ASAN_OPTIONS") {
                of_asan = leak_setting(options.to_bytes());
            } else if let Some(options) = value_of(entry, "LSAN_OPTIONS") {
                of_lsan = leak_setting(options.to_bytes());
            }
        }
        true
    });
    let keeps_verdict = control::has_flag(flag::KEEPS_VERDICT);
    let loses_leak_check = keeps_verdict && !control::has_flag(flag::SYSCALL);
    match sanitizer {
        Some(sanitizer) if sanitizer.needs_all_addresses() => Some(Obstacle::Sanitizer(sanitizer)),
        Some(sanitizer) if loses_leak_check && sanitizer.checks_leaks(of_asan, of_lsan) => Some(Obstacle::LeakCheck),
        _ if keeps_verdict => TightLimit::current().map(Obstacle::Limit),
        _ => None,
    }
}
