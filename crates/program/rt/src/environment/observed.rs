//! Records the bytes that a program passes to `observe`, and gives them back in a replay.
//!
//! They are the results of one event on no object: a header with their length, then one value record per eight
//! bytes. Value records exist in every trace, also in one made with `--order-only`.

use crate::gate::operation::Action;
use crate::gate::replay::cursor::Cursor;
use crate::gate::steering::steering;
use crate::gate::{divergence, imposed, record, replay};
use crate::state::thread;
use crate::{Mode, mode};
use relive_order::Kind;
use relive_trace::control::cause;
use relive_trace::record::Record;

const WORD_BYTES: usize = size_of::<i64>();

/// The header of an empty value. Longer values have lower headers. All lie below the `int` results of other events.
const EMPTY_HEADER: i64 = -(1 << 32);

fn header_of(bytes: &[u8]) -> i64 {
    EMPTY_HEADER - bytes.len() as i64
}

/// Whether a thread's recorded stream has an observed value.
pub fn occurs_in(stream: &'static [u8]) -> bool {
    Cursor::new(stream, |record| matches!(record, Record::Value(..=EMPTY_HEADER))).position().is_some()
}

/// Records `bytes`, or overwrites them with the recorded ones. `pc` is the return address into the program.
pub fn exchange_observed_bytes(bytes: &mut [u8], pc: usize) {
    match mode() {
        Mode::Off => {}
        Mode::Record => record_observed_bytes(bytes),
        Mode::Replay => replay_observed_bytes(bytes, pc),
    }
}

fn record_observed_bytes(bytes: &mut [u8]) {
    // An MPI rank that follows an order trace must see the bytes of that trace.
    let is_guided = steering().take_value() == Some(header_of(bytes));
    record::result(header_of(bytes));
    for part in bytes.chunks_mut(WORD_BYTES) {
        if is_guided && let Some(word) = steering().take_value() {
            part.copy_from_slice(&word.to_le_bytes()[..part.len()]);
        }
        let mut word = [0; WORD_BYTES];
        word[..part.len()].copy_from_slice(part);
        record::result(i64::from_le_bytes(word));
    }
    imposed::announce();
    record::without_object(Kind::LibcCall);
}

fn replay_observed_bytes(bytes: &mut [u8], pc: usize) {
    replay::enter_independent(Kind::LibcCall, pc);
    if replay::value() != Some(header_of(bytes)) {
        report_other_value(pc);
    }
    for part in bytes.chunks_mut(WORD_BYTES) {
        let Some(word) = replay::value() else { report_other_value(pc) };
        part.copy_from_slice(&word.to_le_bytes()[..part.len()]);
    }
    if !bytes.is_empty() {
        Action::Writes(bytes.as_ptr().addr(), bytes.len()).report();
    }
    replay::leave(Kind::LibcCall, &[], false);
}

/// Reports a divergence: the recording has no observed value of this length here.
fn report_other_value(pc: usize) -> ! {
    let thread = thread::current();
    divergence::diverge_plain(cause::VALUE, thread.index.get(), Some(Kind::LibcCall), thread.replay.events(), pc)
}
