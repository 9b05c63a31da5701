//! The rule by which a session uses the syscall level.

use crate::control::flag;
use serde::{Deserialize, Serialize};

/// Which programs run at the syscall level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyscallLevel {
    /// None.
    #[default]
    Never,
    /// Those that the preloaded library cannot record.
    IfNeeded,
    /// All, and each is translated from its first instruction.
    Always,
    /// All, and each runs untranslated until it needs the scheduler.
    UntranslatedFirst,
}

impl SyscallLevel {
    /// Whether every program runs at the syscall level.
    pub fn is_for_all(self) -> bool {
        matches!(self, Self::Always | Self::UntranslatedFirst)
    }

    /// The session's flags for it.
    pub fn flags(self) -> u32 {
        match self {
            Self::Never => 0,
            Self::IfNeeded => flag::SYSCALL_IF_NEEDED,
            Self::Always => flag::SYSCALL | flag::SYSCALL_IF_NEEDED,
            Self::UntranslatedFirst => flag::SYSCALL | flag::SYSCALL_IF_NEEDED | flag::UNTRANSLATED,
        }
    }
}
