//! Finds the word of glibc's heap that a program has overwritten, after the allocator has failed on it.

use super::follow::{RawChain, RawLink, follow, freed};
use super::number::Hint;
use super::past::{HeapCall, Past, Writer, word};
use super::report::{Action, End, Subject};
use iced_x86::Register;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;

/// The first chunk of the main heap is the first thread's cache of freed blocks: 64 counts, and then 64 lists.
const CACHE_CHUNK_BYTES: u64 = 0x290;
const CACHE_LISTS: u64 = 64;
const CHUNK_BYTES_MIN: u64 = 32;
/// The low bits of a chunk's size are flags.
const SIZE_MASK: u64 = !7;
/// A larger heap is searched only this far.
const HEAP_BYTES_MAX: u64 = 1 << 30;

/// A copy of the main heap.
struct Heap {
    start: u64,
    bytes: Vec<u8>,
}

impl Heap {
    fn word(&self, address: u64) -> Option<u64> {
        word(self.bytes.get(address.checked_sub(self.start)? as usize..)?.get(..8)?)
    }

    fn is_block(&self, address: u64) -> bool {
        address.is_multiple_of(16) && self.word(address).is_some()
    }

    /// The sizes of the last chunk that fits, and of the first that does not. Either may have been overwritten.
    fn bad_sizes(&self) -> Vec<u64> {
        let end = self.start + self.bytes.len() as u64;
        let (mut chunk, mut last) = (self.start, None);
        while let Some(size) = self.word(chunk + 8).map(|it| it & SIZE_MASK) {
            if size < CHUNK_BYTES_MIN || !size.is_multiple_of(16) || size > end - chunk {
                return [chunk + 8].into_iter().chain(last).collect();
            }
            last = Some(chunk + 8);
            chunk += size;
        }
        Vec::new()
    }

    /// The words of the cache's lists that lead nowhere. Each is in a freed block, or is the head of a list.
    fn bad_links(&self) -> Vec<u64> {
        let counts = self.start + 16;
        let bad_link = |list: u64| {
            let mut link = counts + 2 * CACHE_LISTS + 8 * list;
            // glibc mixes the address of a block into the link that it has.
            let mut key = 0;
            for _ in 0..self.word(counts + 2 * list)? as u16 {
                let block = self.word(link)? ^ key;
                if !self.is_block(block) {
                    return Some(link);
                }
                (link, key) = (block, block >> 12);
            }
            None
        };
        (0..CACHE_LISTS).filter_map(bad_link).collect()
    }
}

/// The chain of `slot` before `step`, if the program has written it.
fn if_overwritten(past: &mut Past<'_>, step: &Step, slot: Slot) -> Result<Option<RawChain>, EngineError> {
    match past.memory_writer(step, slot)? {
        Writer::Instruction(..) => follow(past, step, slot, Hint::NONE).map(Some),
        _ => Ok(None),
    }
}

/// If the program has written the header at `address`: that store, the block that it has overrun, and the chains of
/// the block's size and of the store's address. One of those two is wrong, while the stored bytes say nothing.
fn of_header(past: &mut Past<'_>, step: &Step, address: u64) -> Result<Option<Vec<RawChain>>, EngineError> {
    /// A block ends less than this far before the next header.
    const SLACK_BYTES: u64 = 24;
    let header = Slot::memory(address, 8);
    let Writer::Instruction(store, part) = past.memory_writer(step, header)? else { return Ok(None) };
    let block = past.heap_call(address - SLACK_BYTES, store.at, 0)?.filter(|call| !call.frees());
    let Some(block) = block else { return Ok(Some(vec![follow(past, step, header, Hint::NONE)?])) };
    let links =
        vec![RawLink::new(Action::Stored, store.at, part), RawLink::new(Action::Allocated, block.at, block.block)];
    let mut chains = vec![RawChain::new(links, End::Overrun)];
    let call = past.inspector.go_to(block.at)?;
    let size = [Register::RDI, Register::RSI].into_iter().find(|&it| call.get(it) == block.block.size);
    let access = store.accesses().into_iter().find(|it| it.writes && it.base.is_gpr64());
    let offset = access
        .map(|it| if it.index.is_gpr64() && past.layout.is_readable(store.get(it.base)) { it.index } else { it.base });
    for (step, register) in [(call, size), (store, offset)] {
        let Some(register) = register else { continue };
        let mut chain = follow(past, &step, Slot::of(register), Hint::NONE)?;
        // Nothing says which of the two is wrong.
        if matches!(chain.end, End::Constant | End::Outside | End::Initial) {
            chain.end = End::Unknown;
        }
        chain.subject = Some(if step.at == call.at { Subject::Size } else { Subject::Address });
        chains.push(chain);
    }
    Ok(Some(chains))
}

/// Follows glibc's header of `block` or of the next block, if the program has written it.
pub(crate) fn around(past: &mut Past<'_>, step: &Step, block: Slot) -> Result<Vec<RawChain>, EngineError> {
    let chunk_bytes = (block.size + 8).next_multiple_of(16).max(CHUNK_BYTES_MIN);
    for address in [block.start - 8, block.start - 8 + chunk_bytes] {
        if let Some(chains) = of_header(past, step, address)? {
            return Ok(chains);
        }
    }
    anywhere(past, step)
}

/// Follows the first damaged word of the main heap before the allocator's call at `step`.
pub(crate) fn anywhere(past: &mut Past<'_>, step: &Step) -> Result<Vec<RawChain>, EngineError> {
    past.inspector.go_to(step.at)?;
    let is_heap = |past: &mut Past<'_>, start: u64| {
        Ok::<_, EngineError>(
            word(&past.inspector.read(start + 8, 8)?).is_some_and(|it| it & SIZE_MASK == CACHE_CHUNK_BYTES),
        )
    };
    let mut heap = None;
    for range in past.layout.anonymous() {
        if heap.is_none() && is_heap(past, range.start)? {
            let bytes = past.inspector.read(range.start, (range.end - range.start).min(HEAP_BYTES_MAX) as usize)?;
            heap = Some(Heap { start: range.start, bytes });
        }
    }
    let Some(heap) = heap else { return Ok(Vec::new()) };
    for address in heap.bad_sizes() {
        if let Some(chains) = of_header(past, step, address)? {
            return Ok(chains);
        }
    }
    for link in heap.bad_links() {
        let (mut step, mut slot) = (*step, Slot::memory(link, 8));
        // An earlier call has taken the damaged block from the list, and has made its link the head.
        if link < heap.start + CACHE_CHUNK_BYTES {
            let Some(call) = past.allocator_write(&step, slot)? else { continue };
            (step, slot) = (call, Slot::memory(past.value(&call, slot)?.unwrap_or(0), 8));
        }
        if let Some(chain) = if_overwritten(past, &step, slot)? {
            return with_release(past, chain, slot).map(|chain| vec![chain]);
        }
    }
    Ok(Vec::new())
}

/// Ends the `chain` of a word of a freed block with that `free`. The program's stores since then are the damage.
fn with_release(past: &mut Past<'_>, mut chain: RawChain, slot: Slot) -> Result<RawChain, EngineError> {
    let Some(store) = chain.links.get(1).map(|link| link.at) else { return Ok(chain) };
    if chain.end != End::Freed
        && let Some(free) = past.heap_call(slot.start, store, 0)?.filter(HeapCall::frees)
    {
        chain.links.truncate(2);
        chain.links.extend(freed(past, &free)?.links);
        chain.end = End::Freed;
    }
    Ok(chain)
}
