//! Records and replays the `siginfo_t` that a signal handler receives.

use crate::gate::replay::{Replay, syscalls as replayed};
use crate::state::thread::Thread;
use crate::stream::writer;
use relive_sys::linux::signal::Info;
use relive_sys::linux::syscall::number::RT_SIGRETURN;
use relive_trace::record::Record;

/// The used prefix of a `siginfo_t`. The rest is zero.
const SIGINFO_BYTES: usize = 48;

/// Records the `siginfo_t` of a handler that is about to run, as the output of an `rt_sigreturn` call.
pub(super) fn record_siginfo(thread: &Thread, info: &Info) {
    let address = core::ptr::from_ref(info).addr();
    // SAFETY: the range is a prefix of `info`.
    unsafe { writer::append_syscall(thread, RT_SIGRETURN, 0, &|visit| visit(address, SIGINFO_BYTES)) };
}

/// In replay, fills `info` with the `siginfo_t` that the recorded handler received.
pub(super) fn replay_siginfo(info: &mut Info) {
    let mut filler = replayed::take(RT_SIGRETURN).filler();
    // SAFETY: the range is a prefix of `info`, which is plain data.
    unsafe { filler.fill(core::ptr::from_mut(info).addr(), SIGINFO_BYTES) };
    filler.finish(RT_SIGRETURN);
}

/// The number of the signal whose `siginfo_t` is the next record.
pub(super) fn next_signal(replay: &Replay) -> Option<u32> {
    let Record::Call { number, .. } = replay.values.at(replay.events.get())? else { return None };
    let signal = replay.values.payload().first_chunk()?;
    (usize::from(number) == RT_SIGRETURN).then(|| u32::from_le_bytes(*signal))
}
