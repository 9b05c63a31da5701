//! What `--chaos` changes besides the order of the threads: spurious wake-ups, and the time that a child takes to its exec.
//!
//! The choices do not use the strategy's random numbers, so they stay the same when `hunt --why` edits the schedule.

use super::{follows_schedule, log, policy, position, recording, script};
use crate::state::thread::{self, Thread};
use crate::upcalls::functions::points;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Context, Gpr};
use relive_strategy::Decision;
use relive_sys::linux::constants::SIGKILL;
use relive_sys::linux::syscall::number::PRCTL;
use relive_sys::linux::syscall::syscall6;
use relive_trace::control::scheduler::option;
use relive_trace::schedule::Entry;

fn draw(thread: &Thread) -> u64 {
    let state = &thread.serial.recording;
    state.draws.set(state.draws.get() + 1);
    script::mix(script::mix(policy::chaos().options_seed.load(Relaxed), state.script.key.get()), state.draws.get())
}

/// Whether the wait that the calling thread is about to record ends at once.
#[inline]
pub fn wakes_spuriously() -> bool {
    const ONE_IN: u64 = 4;
    policy::has_option(option::WAKES_SPURIOUSLY)
        && thread::current_if_known().is_some_and(|thread| thread.serial.is_on() && draw(thread).is_multiple_of(ONE_IN))
}

/// At the syscall level, makes some of the waits on a condition variable that begin at a point end at once. glibc hides the
/// spurious wake-ups of its futex.
pub(super) fn at_point(thread: &Thread, context: &mut Context) {
    if policy::has_option(option::WAKES_SPURIOUSLY) && points::is_condition_wait(context.ip) && wakes_spuriously() {
        log::append(thread, Entry::Return(position(thread), context.ip));
        return_at_once(context);
    }
}

/// Makes the function that begins at `context.ip` return 0.
pub(super) fn return_at_once(context: &mut Context) {
    let [rax, rsp] = [Gpr::RAX, Gpr::RSP].map(|register| usize::from(register.number()));
    // SAFETY: the thread has just pushed its return address.
    context.ip = unsafe { (context.general[rsp] as *const u64).read_unaligned() };
    context.general[rsp] += size_of::<u64>() as u64;
    context.general[rax] = 0;
}

fn set_parent_death_signal(signal: u32) {
    const PR_SET_PDEATHSIG: usize = 1;
    // SAFETY: no memory is involved.
    unsafe { syscall6(PRCTL, PR_SET_PDEATHSIG, signal as usize, 0, 0, 0, 0) };
}

/// Called in a child that shares its parent's memory, before its first instruction. The child of `vfork` or `posix_spawn`
/// runs on the state of its suspended parent, so it can end that thread's run. Meanwhile it holds copies of all descriptors.
pub(super) fn delay_exec() {
    /// The shortest delay of the child before its `execve`. The longest is 16 times this.
    const DELAY_US_MIN: u64 = 1000;
    if !policy::has_option(option::DELAYS_EXEC) || follows_schedule() {
        return;
    }
    let Some(thread) = thread::current_if_known() else { return };
    let is_spawning = thread.passthrough.get() != thread.vfork.is_running();
    if !is_spawning || !thread.serial.is_on() || !recording::has_rival(thread) {
        return;
    }
    // If the process ends meanwhile, no run follows. The effect is as if it had ended before the spawn.
    set_parent_death_signal(SIGKILL);
    recording::switch(thread, Decision::Delay(DELAY_US_MIN << (draw(thread) % 5)), Entry::Wait(position(thread)));
    set_parent_death_signal(0);
}
