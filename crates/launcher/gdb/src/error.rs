//! The errors of a replay under a debugger.

use relive_checkpoints::EngineError;
use relive_session::replay::ReplayError;
use std::io;
use std::path::PathBuf;

/// Why a debugging session has failed.
#[derive(Debug, thiserror::Error)]
pub enum DebugError {
    /// The replay could not be started.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// Without recorded inputs, a pass cannot be repeated.
    #[error("debug {}: the gdb server needs a trace with recorded inputs; use --gdb", .0.display())]
    NeedsInputs(PathBuf),
    /// Under ptrace only the starter can confine the program.
    #[error("debug {}: it was recorded without relive's starter, so gdb cannot start it confined; use --serve", .0.display())]
    NeedsStarter(PathBuf),
    /// The socket could not be created.
    #[error("listen on {}: {cause}", address.display())]
    Listen {
        /// The port or path.
        address: PathBuf,
        /// The error.
        cause: io::Error,
    },
    /// The process could not be moved to the wanted moment.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The client has sent something that is not gdb's remote protocol.
    #[error("talk to gdb: {0}")]
    Protocol(String),
    /// The client has detached from the debugged process, and kept its child.
    #[error(
        "follow a fork: the server debugs one process; set follow-fork-mode parent, and choose the child with --process"
    )]
    Child,
    /// A rank of the job could not be prepared.
    #[error("{0}")]
    Rank(String),
    /// gdb could not be started.
    #[error("start gdb: {0}; install gdb, or add it to $PATH")]
    Gdb(io::Error),
    /// lldb could not be started.
    #[error("start lldb: {0}; install it, or use --gdb")]
    Lldb(io::Error),
    /// Any other system call has failed.
    #[error("serve gdb: {0}")]
    Io(#[from] io::Error),
}
