//! The plan: what the launcher passes to the runtime of a replay. It holds the verified, contiguous stream of each
//! thread, and the derived order if there is one.
//!
//! The runtime must not parse untrusted data inside the program, so the launcher verifies the trace and copies it into
//! this form.
//!
//! ```text
//! PlanHeader · PlanThread × thread_count · PlanProcess × process_count
//!            · children (u32 thread indices) · streams
//! ```
//! Offsets count from the start of the plan. Long streams stay in the launcher's spool instead; see [`IN_SPOOL`].

use crate::layout::end;
use crate::layout::fatal::FatalSignal;

/// `PlanHeader::magic`.
pub const PLAN_MAGIC: u64 = u64::from_le_bytes(*b"RLVPLAN\x01");

/// Set in an offset that counts from the start of the spool, the launcher's temporary file for long streams.
pub const IN_SPOOL: u64 = 1 << 63;

/// The header of the plan.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct PlanHeader {
    /// [`PLAN_MAGIC`].
    pub magic: u64,
    /// Number of threads, over all processes.
    pub thread_count: u32,
    /// Number of process images.
    pub process_count: u32,
    /// Offset of the [`PlanThread`]s.
    pub threads_offset: u64,
    /// Offset of the [`PlanProcess`]es.
    pub processes_offset: u64,
    /// The size of the spool; 0 if there is none.
    pub spool_bytes: u64,
    /// The launcher's descriptor of the spool.
    pub spool: u32,
    /// The thread with which the process begins that the launcher starts.
    pub first_thread: u32,
}

/// One recorded thread.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct PlanThread {
    /// Index of its parent, or `layout::NONE`.
    pub parent: u32,
    /// Its number among the children of its parent, from 0.
    pub child_number: u32,
    /// Index of its process image.
    pub process: u32,
    /// 1 if it finished before its process ended (`layout::THREAD_FINISHED`), else 0.
    pub finished: u32,
    /// Events recorded.
    pub events: u64,
    /// Clock at its creation.
    pub start_clock: u64,
    /// Offset of its stream (see `record`).
    pub stream_offset: u64,
    /// Bytes of its stream.
    pub stream_len: u64,
    /// Offset of its derived order (`Record::Wait` only).
    pub derived_offset: u64,
    /// Bytes of its derived order.
    pub derived_len: u64,
    /// Offset of its [edge sources](crate::edge_sources).
    pub sources_offset: u64,
    /// Bytes of its edge sources; 0 if they were not computed.
    pub sources_len: u64,
    /// Offset of its prepared MPI log ([`crate::mpi::plan`]).
    pub mpi_offset: u64,
    /// Bytes of its MPI log; 0 if it has none.
    pub mpi_len: u64,
    /// Offset of its [schedule](crate::schedule).
    pub schedule_offset: u64,
    /// Bytes of its schedule; 0 if it has none.
    pub schedule_len: u64,
    /// Offset of its children: `children_count` thread indices by child number, `NONE` where a number has no thread.
    pub children_offset: u64,
    /// Number of entries at `children_offset`.
    pub children_count: u64,
}

/// Values of [`PlanProcess::role`]: how much of a process image is replayed.
pub mod role {
    /// The image is replayed completely.
    pub const WHOLE: u32 = 0;
    /// The image is replayed completely, and is the target of a single-process replay.
    pub const TARGET: u32 = 1;
    /// The image is replayed without output, until it creates the next image on the way to the target.
    pub const ANCESTOR: u32 = 2;
    /// The image is not started.
    pub const ABSENT: u32 = 3;
}

/// One recorded process image.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct PlanProcess {
    /// Its first thread.
    pub main_thread: u32,
    /// One of `layout::end`.
    pub end: u32,
    /// Exit code, if it exited; otherwise see [`PlanProcess::unlocated_crash`].
    pub exit_code: u32,
    /// Thread that ran exit, or `layout::NONE`.
    pub exit_thread: u32,
    /// Its id in the recording.
    pub pid: u32,
    /// One of [`role`].
    pub role: u32,
    /// The signal that ended it, or 0; see [`PlanProcess::fatal_signal`].
    pub signal: u32,
    /// The thread that crashed, or `layout::NONE`.
    pub crash_thread: u32,
    /// The instruction at which it crashed, or 0.
    pub crash_instruction: u64,
    /// Offset of the contents of its inputs file, if that is compressed.
    pub inputs_offset: u64,
    /// Bytes of those contents; 0 if the runtime reads the file.
    pub inputs_len: u64,
    /// Offset of the [description](crate::saved_process) of the snapshot from which it is restored.
    pub snapshot_offset: u64,
    /// Bytes of that description; 0 if it starts as it did in the recording.
    pub snapshot_len: u64,
}

impl PlanProcess {
    /// The signal of a crash that the trace knows only from the exit status, without its thread and instruction.
    pub fn unlocated_crash(&self) -> Option<u32> {
        (self.end == end::LIVE && self.exit_code != 0).then_some(self.exit_code)
    }

    /// Whether it ended by `exit` or `execve`. A signal may still kill a process that has begun to exit.
    pub fn ends_by_itself(&self) -> bool {
        matches!(self.end, end::EXITED | end::EXECUTED) && self.signal == 0
    }

    /// The signal that ended the process, if the trace has it.
    pub fn fatal_signal(&self) -> Option<FatalSignal> {
        let (signal, thread, instruction) = (self.signal, self.crash_thread, self.crash_instruction);
        (signal != 0).then_some(FatalSignal { signal, thread, instruction })
    }
}

const _: () = assert!(size_of::<PlanHeader>() == 48);
const _: () = assert!(size_of::<PlanThread>() == 128);
const _: () = assert!(size_of::<PlanProcess>() == 72);
