//! What a program's sanitizer means for recording it.

use super::read_head;
use relive_sys::image::sanitizer::{Sanitizer, leak_setting};
use std::env;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const BUFFER_BYTES: usize = 64 << 10;

/// The sanitizer with which the ELF file at `path` was built, as far as that can be determined.
fn linked_into(path: &Path) -> Option<Sanitizer> {
    let (head, file) = (read_head(path).ok()?, File::open(path).ok()?);
    Sanitizer::of_program(&head, &mut vec![0; BUFFER_BYTES], |into, at| file.read_at(into, at as u64).unwrap_or(0))
}

/// Why its sanitizer keeps the program at `path` from being recorded, if it does, and what to do.
pub(super) fn obstacle(path: &Path) -> Option<&'static str> {
    match linked_into(path)? {
        Sanitizer::Thread => Some(
            "it is built with ThreadSanitizer, which has no room for what records it; build it without, and `relive \
             races` finds its races",
        ),
        Sanitizer::Memory => {
            Some("it is built with MemorySanitizer, which has no room for what records it; build it without")
        }
        Sanitizer::DataFlow => {
            Some("it is built with DataFlowSanitizer, which has no room for what records it; build it without")
        }
        Sanitizer::Address | Sanitizer::Leak => None,
    }
}

/// Whether the program at `path` would look for leaks if it had the environment of this process.
pub fn checks_leaks(path: &Path) -> bool {
    let preloaded = || Sanitizer::preloaded_by(env::var_os("LD_PRELOAD")?.as_bytes());
    let setting = |name| leak_setting(env::var_os(name)?.as_bytes());
    let sanitizer = linked_into(path).or_else(preloaded);
    sanitizer.is_some_and(|sanitizer| sanitizer.checks_leaks(setting("ASAN_OPTIONS"), setting("LSAN_OPTIONS")))
}
