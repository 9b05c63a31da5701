//! The files in a rank's folder that say how it can be replayed. The rank creates them itself, because an MPI launcher
//! may kill its recorder before that has completed the manifest.

/// Empty. The trace lacks payloads, which only a replay of their senders can supply.
pub const GAPS: &str = "has-gaps";
/// Empty. The rank has made a window, so the job cannot run again on the real library.
pub const WINDOWS: &str = "has-windows";
/// Those payloads, as a replay of the job has regenerated them.
pub const REGENERATED: &str = "regenerated";
/// The prefix of that file while it is being written; the id of its writer follows.
pub const REGENERATING: &str = "regenerating.";
/// Empty, and in the job's folder. A rank has warned that threads may not replay, which the others need not repeat.
pub const WARNED: &str = "unordered-atomics";
