//! The ways in which a recording can make a program end otherwise than it does natively.
//!
//! The runtime notes the first case of each kind in the control block, and the launcher copies it to the manifest.
//! `--keep-failed` and `hunt` need that to tell the program's failures from those that relive has caused.

/// A kind of interference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "std", derive(serde::Serialize, serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum Kind {
    /// relive itself has failed, and has ended a process or the recording.
    OwnFailure,
    /// A program with a sanitizer that relive cannot record has run unrecorded.
    Sanitizer,
    /// A call that cannot be recorded has failed, or has had no effect. Or the program has set a limit that the runtime
    /// may exceed.
    RefusedCall,
    /// A sanitizer has skipped its leak check.
    LeakCheck,
    /// A call has been refused for which the program may only have probed. If it needed the call, there is a
    /// [`Kind::RefusedCall`] too.
    Probe,
}

impl Kind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 5] = [Self::OwnFailure, Self::Sanitizer, Self::RefusedCall, Self::LeakCheck, Self::Probe];
}

/// The first case of one kind in a recording.
#[cfg(feature = "std")]
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Interference {
    /// The kind.
    pub kind: Kind,
    /// What has happened, as a clause for a message.
    pub text: String,
}
