//! The one entry to the gate for an operation that is not hot and cannot fail to take its event.
//!
//! An interceptor that calls [`event`] needs no knowledge of the mode. Mutexes have inlined paths of their own, and an
//! operation that blocks or has a recorded result uses [`record`] and [`replay`] directly.

use super::{record, replay};
use crate::state::control::{Mode, mode};
use crate::state::object_clock::ObjectClock;
use relive_order::Kind;

/// Records or replays one event of `kind` on `object`, runs `effect`, and returns its result. `pc` is the program's
/// call site.
///
/// A recording takes the event before the effect, so a thread that sees the effect gets a later timestamp. A replay runs
/// the effect during the event's turn, so `effect` must not wait for another thread. `object` is called before the
/// effect, which may allow another thread to destroy the object, and only if the thread records or replays.
#[inline]
pub fn event<'a, R>(kind: Kind, pc: usize, object: impl FnOnce() -> &'a ObjectClock, effect: impl FnOnce() -> R) -> R {
    match mode() {
        Mode::Off => effect(),
        Mode::Record => {
            record::shared(&object().clock, kind);
            effect()
        }
        Mode::Replay => {
            replay::enter(kind, pc);
            let object = object();
            let result = effect();
            replay::leave(kind, &[object], false);
            result
        }
    }
}
