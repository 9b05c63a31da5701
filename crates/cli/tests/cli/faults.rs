//! Fault injection: kills, full disks, low limits, deleted directories, very many threads and damaged traces.
//!
//! The programs are correct and their surroundings fail. In every case the recorded program must keep running, the
//! trace must stay a correct prefix, and a command that reads it must give that prefix or a one-line error. A panic, a
//! hang or a wrong replay is a failure.

mod damage;
mod disk;
mod every_byte;
mod kills;
mod many_threads;

use std::time::Duration;

/// The time limit of a command. Only a hang takes this long.
const LIMIT: Duration = Duration::from_mins(2);

/// Whether `whole` starts with `part`.
fn is_prefix(part: &[u8], whole: &[u8]) -> bool {
    whole.starts_with(part)
}
