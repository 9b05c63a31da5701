//! Every reference from a lower layer of this crate to a higher one.
//!
//! `cargo xtask tidy` rejects an upward path in any other file, and the compiler reports an entry here that is no longer
//! used. The entries are re-exports, so they cost nothing at run time and need no initialisation. None is on the inlined
//! path of a mutex. Before adding one, try to move the item down or its caller up.

// Calls from `state`.

/// The runtime writes for the kernel, also to generated code that the translator has write-protected.
pub(crate) use crate::tools::dbi::open_protected;

// Calls from `tools`.

/// A write to protected code must fault, and the syscall level keeps the signal masks.
pub(crate) use crate::syscall_level::apply_signal_mask;

/// The scheduler cannot control a thread that has left the translator.
pub(crate) use crate::scheduler::leaving::leave_scheduler;

/// The tools insert the hooks of the functions that the syscall level observes. A context switch may come inside one.
pub(crate) use crate::syscall_level::functions;

// Calls from `scheduler`.

/// The gate's observers also see context switches.
pub(crate) use crate::gate::operation::Action;

/// The gate holds a deferred signal, which the scheduler delivers at a stop.
pub(crate) use crate::gate::signals::positioned;

/// A thread that passes its recorded position has diverged.
pub(crate) use crate::gate::divergence::diverge_plain;

/// The runs of a replayed thread lie in the stream that the gate reads.
pub(crate) use crate::gate::replay::{deliver_before_operation, has_records_left, park};

/// A thread that is held back must not keep the timed waits of others from ending.
pub(crate) use crate::gate::replay::timed_waits::release_waiters as release_timed_waiters;

/// The serial scheduler lets a thread keep running through a short write to the session's output.
pub(crate) use crate::environment::output::fd_table::echo_target;

/// At the syscall level the scheduler knows when a signal is due, but not the program's handlers.
pub(crate) use crate::syscall_level::delivery::{at_stop as deliver_signal, give_back_blocked_signal};

/// A process that runs untranslated has no position at most stops, and needs traps in the code that the environment maps.
pub(crate) use crate::syscall_level::untranslated;

/// The scheduler knows the moments for snapshots, but not what they hold.
pub(crate) use crate::syscall_level::snapshot::{
    can_take as can_take_snapshot, restore::finish as finish_restoring, take as take_snapshot,
    writer::reap as reap_snapshot_writer,
};

// Calls from `gate`.

/// Another library's fork handler can take an event before the runtime's handler has run.
pub(crate) use crate::lifecycle::init_fork_child;

/// Only the gate sees that a thread has replayed its last record, and the process may be waiting for that to exit.
pub(crate) use crate::lifecycle::finish_deferred_exit;

/// The same moment ends a `vfork` child that a signal killed in the recording.
pub(crate) use crate::environment::process::vfork::end_child_if_complete as end_vfork_child_if_complete;

/// At the same moment, a thread that may be about to crash must wait for the others.
pub(crate) use crate::environment::signals::fatal::before_unlocated_crash;

/// A thread enables the `rdtsc` trap at an event, but the environment owns its signal.
pub(crate) use crate::environment::code::jit::start_tsc_trap;

/// A rebuilt program may omit prints, whose records lie in the stream before the next event.
pub(crate) use crate::environment::output::prints::skip_unmade_prints;

/// The environment knows which signals it has reserved.
pub(crate) use crate::environment::signals::without_reserved as without_reserved_signals;

/// The environment holds the program's handlers of the reserved signals.
pub(crate) use crate::environment::code::faults::has_handler as has_signal_handler;

/// A recorded `SIGBUS` lies in the stream among the signals, and its page must fault again.
pub(crate) use crate::environment::code::faults::past_eof::prepare as prepare_fault_past_eof;

/// Only the gate sees that a thread of a killed process has reached its end.
pub(crate) use crate::syscall_level::last_run_ends;

// Calls from `lifecycle`.

/// A fork child must release the environment's locks.
pub(crate) use crate::environment::dispatch::reset_after_fork as reset_environment_after_fork;

/// Under `--process`, the selected process waits for the debugger when it starts.
pub(crate) use crate::environment::process::single_replay::begin as begin_single_replay;

/// The environment allocates thread stacks, and a join frees one.
pub(crate) use crate::environment::memory::thread_stacks::joined as free_joined_stack;

/// A detached thread gives up its stack when it ends.
pub(crate) use crate::environment::memory::thread_stacks::thread_ends as retire_stack;

/// A process must not exit between another thread's write and its record.
pub(crate) use crate::environment::signals::fatal::writes::finish_all as finish_all_writes;

// Types that a lower layer embeds or names. Moving one down would open its private fields to the whole crate.

/// A field of `Thread`.
pub(crate) use crate::environment::memory::malloc::Malloc;

/// A field of `Thread`.
pub(crate) use crate::gate::replay::Replay;

/// A field of `Thread`.
pub(crate) use crate::scheduler::Serial;

/// The part of that field which other threads change.
pub(crate) use crate::scheduler::ThreadName;

/// A field of `Thread`.
pub(crate) use crate::gate::signals::deferred::Deferred;
