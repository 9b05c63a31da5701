//! Stores that stayed in their thread's store buffer: which store a load has seen, and which loads have passed a store.

use super::follow::{RawChain, RawLink};
use super::layout::Layout;
use super::naming::Namer;
use super::past::{Past, word};
use super::{Action, End, Link, WhyError, inspect};
use relive_analyses::logical::{self, Reader};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::Moment;
use relive_trace::control::debugger::store_buffer::Access;

/// The stores to `slot` that are buffered at the moment `at`.
fn pending(past: &mut Past<'_>, at: Moment, slot: Slot) -> Result<Vec<Access>, EngineError> {
    past.inspector.go_to(at)?;
    let buffers = past.inspector.store_buffers()?;
    let stores = buffers
        .iter()
        .filter(|buffer| buffer.is_pending != 0)
        .flat_map(relive_trace::control::debugger::store_buffer::Buffer::stores);
    Ok(stores.filter(|store| store.overlaps(slot.start, slot.size)).copied().collect())
}

/// The store that `load` has seen, if `store` is the last one to `slot` that was executed before it. That may be an
/// earlier one which has reached memory later. Returns `None` if `store` is still buffered.
pub(crate) fn visible_store(
    past: &mut Past<'_>,
    store: &Step,
    load: &Step,
    slot: Slot,
) -> Result<Option<Step>, EngineError> {
    if !past.has_store_buffers {
        return Ok(Some(*store));
    }
    let earlier = pending(past, store.at, slot)?;
    let unseen: Vec<Moment> = pending(past, load.at, slot)?.iter().map(Access::moment).collect();
    if unseen.contains(&store.at) {
        return Ok(None);
    }
    for late in earlier.iter().rev().filter(|late| !unseen.contains(&late.moment())) {
        if past.inspector.read(late.address, late.contents().len())? == late.contents() {
            return past.inspector.go_to(late.moment()).map(Some);
        }
    }
    Ok(Some(*store))
}

/// A store, and later loads of its thread that have passed it.
#[derive(Clone, Debug)]
pub struct Reordering {
    /// The store.
    pub store: Link,
    /// The last load of each line, in their order.
    pub loads: Vec<Link>,
}

/// Describes the buffered stores with which the thread run `ticket` of `process` ends.
///
/// # Errors
/// [`WhyError`] if the replay does not get there.
pub fn reordering(replayer: Replayer, process: u32, ticket: u64) -> Result<Reordering, WhyError> {
    let replayer = &logical::for_process(replayer, process)?;
    inspect(replayer, process, &|_| {}, |mut inspector, _| {
        match inspector.start_of_run(ticket + 1) {
            // The process does not run again.
            Ok(_) | Err(EngineError::Unrepeatable) => {}
            Err(error) => return Err(error.into()),
        }
        let buffer =
            inspector.store_buffers()?.into_iter().find(|it| it.ticket == ticket).ok_or(EngineError::Unrepeatable)?;
        let layout = Layout::new(replayer, inspector.mappings()?);
        let options = relive_analyses::races::options_for(replayer);
        let reader = Reader::find(replayer, &mut inspector).ok().flatten();
        let namer = Namer::new(replayer.recording(), &layout, &options, reader);
        let past = &mut Past::new(inspector, layout);
        let link = |action, it: &Access| RawLink::new(action, it.moment(), Slot::memory(it.address, it.bytes));
        let mut raw =
            vec![RawLink { value: word(buffer.stores[0].contents()), ..link(Action::Stored, &buffer.stores[0]) }];
        raw.extend(
            buffer.loads().iter().filter(|it| !past.layout.is_constant(it.address)).map(|it| link(Action::Read, it)),
        );
        let mut loads = Vec::new();
        for link in raw {
            let alone = RawChain::new(vec![link], End::Limit);
            loads.extend(namer.chain(past, &alone, None)?.links);
        }
        let store = loads.remove(0);
        loads.reverse();
        loads.dedup_by_key(|link| (link.site.place.file.clone(), link.site.place.line));
        loads.reverse();
        Ok(Reordering { store, loads })
    })
}
