//! Remembers which signals relive itself has inherited as ignored or blocked, so that a recorded program starts with them.

use relive_sys::linux::constants::SIGCHLD;
use relive_sys::linux::signal::inherited::Signals;
use relive_sys::linux::signal::restore_default_action;
use std::sync::OnceLock;

static AT_START: OnceLock<Signals> = OnceLock::new();

// Rust's own start-up code makes `SIGPIPE` ignored, so the state must be read before that runs.
#[expect(unsafe_code, reason = "only a constructor runs early enough")]
#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = {
    extern "C" fn read() {
        signals();
        // If `SIGCHLD` stayed ignored, the kernel would reap the launcher's children and discard their exit statuses.
        restore_default_action(SIGCHLD);
    }
    read
};

/// The signals that this process was started with.
pub fn signals() -> Signals {
    *AT_START.get_or_init(Signals::current)
}
