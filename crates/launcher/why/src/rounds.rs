//! Passes over the rounds of a loop, by bisecting time for the round in which a value first looked as it does now.

use super::number::{Number, Symptom};
use super::past::{Past, word};
use iced_x86::Register;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Sought, Step};
use relive_checkpoints::operands::{Slot, Source};
use relive_trace::control::debugger::{BREAKPOINTS_MAX, Moment};

/// A number is like another if it has at least this share of its size.
const SHARE: f64 = 0.75;
/// A round has at most this many steps. Most have fewer ticks than this.
const ROUND_STEPS_MAX: usize = 2000;
const ROUND_TICKS: u64 = 8;
/// A bad value spreads through an array. This many bytes on each side are searched for its like.
const SPREAD_BYTES: u64 = 1 << 18;
/// How many other elements may lie between two of them. A NaN is distinct enough to be sought in the next row too.
const GAP: usize = 8;
const NAN_GAP: usize = 4096;

/// Which numbers count as the same bad value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Likeness {
    pub(crate) number: Number,
    pub(crate) symptom: Symptom,
    /// The loop only passes it on.
    pub(crate) is_exact: bool,
    /// It counts errors, so any value but zero is as bad.
    pub(crate) is_status: bool,
    /// Only what has been added to this counts.
    pub(crate) base: f64,
}

impl Likeness {
    fn holds(self, bits: u64) -> bool {
        let (value, other) = (self.number.value() - self.base, Number { bits, ..self.number }.value() - self.base);
        match self.symptom {
            _ if self.is_status && value != 0.0 => other * value > 0.0,
            _ if self.is_exact || !value.is_finite() || value == 0.0 => bits == self.number.bits,
            _ if self.number.is_outlier(self.symptom) => other.abs() >= SHARE * value.abs(),
            Symptom::Negative => other < 0.0,
            Symptom::Small => other != 0.0 && value / other >= SHARE,
            _ => other / value >= SHARE,
        }
    }
}

/// Where a value has first looked bad.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Onset {
    /// A step before which `slot` has the bad value.
    pub(crate) step: Step,
    pub(crate) slot: Slot,
    /// What it held a round earlier, if there was such a round.
    pub(crate) earlier: Option<u64>,
}

/// The last time before `step` at which its function began, or loaded the register of `slot` outside the loop.
fn start_of_loop(past: &mut Past<'_>, step: &Step, slot: Slot) -> Result<Option<Step>, EngineError> {
    let Some(code) = past.layout.function(step.at.ip) else { return Ok(None) };
    let mut stops = Vec::new();
    if !slot.is_memory() {
        for instruction in past.instructions(code.clone())? {
            let other = Step { instruction, ..*step };
            let loads = other.written(slot).is_some_and(|part| match other.source(part) {
                Source::Constant => true,
                Source::One(input) => input.is_memory(),
                Source::Several(_) => false,
            });
            stops.extend(loads.then_some(instruction.ip()));
        }
        let mut next = *step;
        for _ in 0..ROUND_STEPS_MAX {
            stops.retain(|&it| it != next.at.ip);
            match past.previous(&next)? {
                Some(previous) if previous.at.ip == step.at.ip => break,
                Some(previous) if previous.at.ip != code.start => next = previous,
                _ => return Ok(None),
            }
        }
    }
    stops.push(code.start);
    if stops.len() > BREAKPOINTS_MAX { Ok(None) } else { past.last_execution(step, stops) }
}

/// The last execution of the instruction of `step` between two moments.
fn round_before(past: &mut Past<'_>, step: &Step, since: Moment, limit: Moment) -> Result<Option<Step>, EngineError> {
    let mut found =
        past.inspector.steps_before(step.thread, limit, ROUND_TICKS)?.into_iter().rfind(|it| it.at.ip == step.at.ip);
    if found.is_none() {
        let sought = Sought {
            instructions: vec![step.at.ip],
            thread: Some(step.thread),
            since: since.clock,
            ..Sought::default()
        };
        found = past.inspector.last_hit(&sought, limit)?.map(|hit| past.inspector.go_to(hit.stop.at)).transpose()?;
    }
    Ok(found.filter(|it| it.at > since && it.at < limit))
}

/// The first round of the loop around `step` in which the register of `slot` has a like value there.
pub(crate) fn in_register(past: &mut Past<'_>, step: &Step, slot: Slot, like: Likeness) -> Result<Onset, EngineError> {
    let mut onset = Onset { step: *step, slot, earlier: None };
    let Some(start) = start_of_loop(past, step, slot)? else { return Ok(onset) };
    // No round before this clock value has one.
    let mut low = start.at.clock;
    while low < onset.step.at.clock {
        let middle = low.midpoint(onset.step.at.clock) + 1;
        let since = start.at.max(Moment { clock: low, ip: 0 });
        if let Some(round) = round_before(past, step, since, Moment { clock: middle, ip: 0 })? {
            let bits = past.value(&round, slot)?;
            if bits.is_some_and(|bits| like.holds(bits)) {
                onset.step = round;
                continue;
            }
            onset.earlier = bits;
        }
        low = middle;
    }
    Ok(onset)
}

/// The addresses of `slot` and of its neighbours that have a like value now, in ascending order.
fn spread(past: &mut Past<'_>, slot: Slot, like: Likeness) -> Result<Vec<u64>, EngineError> {
    let first = past.layout.mapping(slot.start).map_or(slot.start, |it| it.range.start);
    let below = (slot.start - first).min(SPREAD_BYTES) / slot.size;
    let start = slot.start - below * slot.size;
    let bytes = past.inspector.read(start, (below * slot.size + SPREAD_BYTES) as usize)?;
    let elements = bytes.chunks_exact(slot.size as usize).enumerate();
    let bad: Vec<usize> =
        elements.filter(|(_, it)| word(it).is_some_and(|it| like.holds(it))).map(|(index, _)| index).collect();
    // A NaN without a sign may be the program's own mark for a missing value.
    let gap = if like.number.value().is_nan() && like.number.signed() < 0 { NAN_GAP } else { GAP };
    let patch = bad.chunk_by(|one, next| next - one <= gap).find(|patch| patch.contains(&(below as usize)));
    Ok(patch.map_or(vec![slot.start], |patch| patch.iter().map(|&index| start + index as u64 * slot.size).collect()))
}

/// If `store` overwrites a like value in `slot`: the time since which that memory, or its neighbours, have had one.
pub(crate) fn in_memory(
    past: &mut Past<'_>,
    store: &Step,
    slot: Slot,
    like: Likeness,
) -> Result<Option<Onset>, EngineError> {
    if !past.value(store, slot)?.is_some_and(|bits| like.holds(bits)) {
        return Ok(None);
    }
    let is_local = past.layout.is_on_stack(store, slot.start)
        && matches!(store.instruction.memory_base(), Register::RSP | Register::RBP)
        && store.instruction.memory_index() == Register::None;
    let spreads = like.number.is_float && like.number.is_outlier(like.symptom) && !is_local;
    let cells = if spreads { spread(past, slot, like)? } else { vec![slot.start] };
    let mut low = past.inspector.first_snapshot().map_or(0, |it| it.clock);
    if is_local {
        low = start_of_loop(past, store, slot)?.map_or(low, |it| it.at.clock);
    }
    let mut onset = Onset { step: *store, slot, earlier: None };
    let mut high = store.at.clock;
    let mut earlier = Vec::new();
    let read = |bytes: &[u8], cell: u64| word(bytes.get((cell - cells[0]) as usize..)?.get(..slot.size as usize)?);
    while low + 1 < high {
        // The strides grow slowly, so as not to pass over a time in which the memory was good.
        let clock = low.midpoint(high).max(high.saturating_sub(3 * (store.at.clock - high) + ROUND_TICKS));
        let step = past.inspector.go_to(Moment { clock, ip: 0 })?;
        let bytes = past.inspector.read(cells[0], (cells[cells.len() - 1] - cells[0] + slot.size) as usize)?;
        if let Some(&start) = cells.iter().find(|&&cell| read(&bytes, cell).is_some_and(|it| like.holds(it))) {
            onset = Onset { step, slot: Slot { start, ..slot }, earlier: None };
            high = clock;
        } else {
            earlier = bytes;
            low = clock;
        }
    }
    Ok(Some(Onset { earlier: read(&earlier, onset.slot.start), ..onset }))
}
