//! Where the buffers of one rank's MPI calls lie, and which byte of a message each of their bytes is.

use crate::BuildError;
use crate::build::merge::Merge;
use relive_eventlog::Op;
use relive_eventlog::regions::{BYTES, Item, Peers, Region};
use rustc_hash::FxHashMap;

/// The numbers come from a file, so the arithmetic is wide enough for any of them.
#[derive(Debug, Default)]
struct Datatype {
    extent: i128,
    /// The offset and the length of each block.
    blocks: Vec<(i128, i128)>,
    size: i128,
}

/// A byte of the data that a call sends or receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Byte {
    /// The member of the communicator, if the call has a part of its buffer for each.
    pub(super) member: Option<u64>,
    /// The number of bytes before it in the data of that member.
    pub(super) offset: u64,
}

/// The buffers of a self-contained rank.
#[derive(Debug)]
pub struct Buffers {
    datatypes: FxHashMap<u64, Datatype>,
    /// By the first step of their call.
    regions: FxHashMap<u64, Vec<Region>>,
}

impl Default for Buffers {
    fn default() -> Self {
        let bytes = Datatype { extent: 1, blocks: vec![(0, 1)], size: 1 };
        Self { datatypes: [(BYTES, bytes)].into_iter().collect(), regions: FxHashMap::default() }
    }
}

impl Buffers {
    /// Reads them from the rank's event log.
    ///
    /// # Errors
    /// [`BuildError::Damaged`].
    pub fn read(log: &relive_spool::Bytes) -> Result<Self, BuildError> {
        let mut buffers = Self::default();
        let mut records = Merge::new(log);
        while let Some((_, mut record)) = records.next()? {
            if record.op == Op::MpiRegions {
                buffers.add(record.object, std::iter::from_fn(|| Item::take(&mut record.payload)));
            }
        }
        Ok(buffers)
    }

    pub(super) fn add(&mut self, step: u64, items: impl Iterator<Item = Item>) {
        let mut defined = None;
        for item in items {
            match item {
                Item::Datatype { number, extent } => {
                    let new = Datatype { extent: extent.into(), ..Datatype::default() };
                    defined = Some(self.datatypes.entry(number).insert_entry(new).into_mut());
                }
                Item::Block { offset, bytes } => {
                    if let Some(datatype) = &mut defined {
                        datatype.blocks.push((offset.into(), bytes.into()));
                        datatype.size += i128::from(bytes);
                    }
                }
                Item::Region(region) => self.regions.entry(step).or_default().push(region),
            }
        }
    }

    fn of_call(&self, step: u64, is_sent: bool) -> impl Iterator<Item = (&Region, &Datatype)> {
        let regions = self.regions.get(&step).into_iter().flatten().filter(move |region| region.is_sent == is_sent);
        regions.filter_map(|region| Some((region, self.datatypes.get(&region.datatype)?)))
    }

    /// Whether the call that begins at `step` has a send buffer of its own.
    pub(super) fn sends(&self, step: u64) -> bool {
        self.of_call(step, true).next().is_some()
    }

    /// How many bytes it receives at most.
    pub(super) fn received_bytes(&self, step: u64) -> u64 {
        let bytes =
            self.of_call(step, false).map(|(region, datatype)| region.count.saturating_mul(datatype.size as u64));
        bytes.fold(0, u64::saturating_add)
    }

    /// Which byte it receives at `address`, if any.
    pub(super) fn received_at(&self, step: u64, address: u64) -> Option<Byte> {
        self.of_call(step, false).find_map(|(region, datatype)| {
            let (element, within) =
                datatype.find(address.wrapping_sub(region.address).cast_signed().into(), region.count)?;
            let (member, element) = match region.peers {
                Peers::Implied => (None, element),
                Peers::One(member) => (Some(member), element),
                Peers::Each(count) => (Some(element.checked_div(count)?), element % count),
            };
            Some(Byte { member, offset: element.checked_mul(datatype.size as u64)?.checked_add(within)? })
        })
    }

    /// The address of a byte in its send buffer or its receive buffer.
    pub(super) fn address_of(&self, step: u64, is_sent: bool, byte: Byte) -> Option<u64> {
        self.of_call(step, is_sent).find_map(|(region, datatype)| {
            let first = match region.peers {
                Peers::One(member) if Some(member) != byte.member => return None,
                Peers::Implied | Peers::One(_) => 0,
                Peers::Each(count) => count.checked_mul(byte.member?)?,
            };
            let element = i128::from(byte.offset).checked_div(datatype.size)? + i128::from(first);
            let mut within = i128::from(byte.offset) % datatype.size;
            for &(offset, bytes) in &datatype.blocks {
                if within < bytes {
                    return Some(
                        region
                            .address
                            .wrapping_add(element.wrapping_mul(datatype.extent).wrapping_add(offset + within) as u64),
                    );
                }
                within -= bytes;
            }
            None
        })
    }
}

impl Datatype {
    /// Which of `count` elements has data at this distance from the first one, and how many of its bytes come before.
    fn find(&self, distance: i128, count: u64) -> Option<(u64, u64)> {
        let mut before = 0;
        for &(offset, bytes) in &self.blocks {
            // The elements of a receive do not overlap. But a single one may be longer than its extent.
            let element = if count == 1 { 0 } else { (distance - offset).checked_div_euclid(self.extent)? };
            let within = distance - offset - element * self.extent;
            if (0..count.into()).contains(&element) && (0..bytes).contains(&within) {
                return Some((element as u64, (before + within) as u64));
            }
            before += bytes;
        }
        None
    }
}
