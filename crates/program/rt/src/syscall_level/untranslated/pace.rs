//! Chooses whether the program's next instructions are translated, in a process that needs no ticks.
//!
//! Untranslated code is faster, but each of its system calls costs a signal. So where calls follow each other closely, the
//! code between them is translated.

use super::super::{functions, is_replay};
use super::search;
use crate::scheduler::{self, direct};
use crate::state::control;
use crate::state::thread::Thread;
use core::arch::x86_64::_rdtsc;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use relive_trace::control::flag;

/// The distance between two calls, in cycles, at which translation costs as much as the signal.
const EVEN_CYCLES: u64 = 16_000;
/// Translating the code takes time too. So it begins only when the calls have come this much sooner than that, all together.
const LOSS_MAX: u64 = 2000 * EVEN_CYCLES;
/// A thread leaves the translator if it makes about this many ticks without a call.
const TICKS_MAX: u64 = 1 << 13;

static IS_UNTRANSLATED: AtomicBool = AtomicBool::new(false);
/// The time stamp counter at the last return to the program.
static RETURNED: AtomicU64 = AtomicU64::new(0);
static LOSS: AtomicU64 = AtomicU64::new(0);

fn cycles() -> u64 {
    // SAFETY: nothing makes this instruction fault at the syscall level.
    unsafe { _rdtsc() }
}

/// Whether the program continues untranslated.
pub(crate) fn is_untranslated() -> bool {
    IS_UNTRANSLATED.load(Relaxed)
}

/// Makes the program continue under the translator.
pub(super) fn translate() {
    IS_UNTRANSLATED.store(false, Relaxed);
}

/// Makes the program continue untranslated, unless this replay must see its instructions.
pub(super) fn resume_untranslated() {
    let is_watched = || {
        control::has_flag(flag::TRANSLATED)
            || functions::is_on()
            || direct::watches_instructions()
            || search::address().is_some()
    };
    IS_UNTRANSLATED.store(!(is_replay() && is_watched()), Relaxed);
}

pub(super) fn enters_kernel() {
    let distance = cycles().wrapping_sub(RETURNED.load(Relaxed));
    LOSS.store((LOSS.load(Relaxed) + EVEN_CYCLES).saturating_sub(distance).min(2 * LOSS_MAX), Relaxed);
}

pub(super) fn leaves_kernel(thread: &Thread) {
    resume_untranslated();
    // Ticks shorten a slice, and the decisions of an adversarial run must depend only on its seed.
    if is_untranslated() && LOSS.load(Relaxed) > LOSS_MAX && !scheduler::is_chaotic() {
        translate();
        let progress = thread.serial.progress();
        if u64::from(progress.budget()) > TICKS_MAX {
            progress.allow_between(TICKS_MAX / 8, TICKS_MAX);
        }
    }
    RETURNED.store(cycles(), Relaxed);
}
