//! The buffers that MPI calls fill: where they are, and the sampled checksum of what arrived in them.

use super::call::Call;
use super::datatype::{self, Layout, SAMPLED_BLOCKS};
use super::gaps::{self, Route};
use super::library::{Helper, Library, has_option, out};
use super::{log, role};
use alloc::vec::Vec;
use relive_eventlog::regions::Peers;
use relive_mpi_table::{Abi, Amount, Argument, Buffer, Output, Ranks};
use relive_trace::control::rank::option;

/// A range of up to this many words is hashed completely. From a longer range this many words are sampled, including
/// the first and the last.
const SAMPLED_WORDS: usize = 32;
/// For a buffer with gaps: how many elements are sampled, and how many words of each of their blocks.
const SAMPLED_ELEMENTS: usize = 4;

/// Consecutive elements of one datatype.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) address: usize,
    pub(super) count: usize,
    pub(super) datatype: usize,
    pub(super) peers: Peers,
    pub(super) layout: Layout,
    /// `None` if its payloads are always stored.
    pub(super) route: Option<Route>,
    is_checked: bool,
}

/// Up to `most` numbers below `count`, evenly spaced, with the first and the last.
#[inline]
fn spread(count: usize, most: usize) -> impl Iterator<Item = usize> {
    let (taken, step) = if count <= most { (count, 1) } else { (most, count / most) };
    (0..taken).map(move |index| if index + 1 == taken { count - 1 } else { index * step })
}

/// The part of a buffer from which a checksum takes up to `most` words.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) address: usize,
    pub(super) bytes: usize,
    pub(super) most: usize,
    /// Leave out the last six of every 16 aligned bytes, which may be the padding of a `long double`.
    pub(super) has_padding: bool,
}

impl Sample {
    /// The words; the last one may be shorter.
    ///
    /// # Safety
    /// The bytes must stay readable while the iterator is used.
    #[inline]
    pub(super) unsafe fn words(self) -> impl Iterator<Item = u64> {
        const SIGNIFICANT: u128 = (1 << 80) - 1;
        spread(self.bytes.div_ceil(8), self.most).map(move |index| {
            let start = (self.address + index * 8) as *const u8;
            let mask =
                if self.has_padding { SIGNIFICANT.rotate_right(start.addr() as u32 % 16 * 8) as u64 } else { !0 };
            // SAFETY: guaranteed by the caller; only bytes of the range are read.
            unsafe {
                match self.bytes - index * 8 {
                    8.. => start.cast::<u64>().read_unaligned() & mask,
                    rest => {
                        (0..rest).fold(0, |word, at| word << 8 | u64::from(*start.add(at) & mask.to_le_bytes()[at]))
                    }
                }
            }
        })
    }
}

impl Span {
    pub(super) const EMPTY: Self = Self {
        address: 0,
        count: 0,
        layout: Layout::EMPTY,
        datatype: 0,
        peers: Peers::Implied,
        route: None,
        is_checked: false,
    };

    /// # Safety
    /// `datatype` must be valid unless `count` is 0.
    #[inline]
    unsafe fn new(library: &Library, address: usize, count: i64, datatype: usize) -> Self {
        // SAFETY: guaranteed by the caller.
        let layout = if count > 0 { unsafe { datatype::layout(library, datatype) } } else { Layout::EMPTY };
        Self { address, count: count.max(0) as usize, datatype, layout, is_checked: true, ..Self::EMPTY }
    }

    /// The buffer that these arguments of a call describe. The library must have accepted them.
    #[inline]
    pub(super) unsafe fn of(call: &Call<'_>, address: Argument, count: Argument, datatype: Argument) -> Self {
        // SAFETY: guaranteed by the caller.
        unsafe { Self::new(call.library, call.word(address), call.count(count), call.handle(datatype)) }
    }

    /// The bytes of its data.
    pub(super) fn bytes(&self) -> usize {
        self.count * self.layout.size
    }

    #[inline]
    pub(super) fn on(self, route: Option<Route>) -> Self {
        Self { route, ..self }
    }

    /// `count` of its elements, from the one with the index `first`.
    pub(super) fn part(&self, first: usize, count: usize) -> Self {
        Self { address: self.address.wrapping_add_signed(first as isize * self.layout.extent), count, ..self.clone() }
    }

    /// This span without a checksum, for a buffer that the call may not fill.
    pub(super) fn unchecked(self) -> Self {
        Self { is_checked: false, ..self }
    }

    /// Checksums and stores what a receive wrote into this buffer. `status` describes the message, and `error` is the
    /// call's result.
    #[inline]
    pub(super) unsafe fn received(&self, call: &mut Call<'_>, status: usize, error: i32) {
        if self.layout.size == 0 {
            return;
        }
        let (library, mut bytes) = (call.library, 0i32);
        // SAFETY: the library has filled the status and the buffer.
        unsafe {
            library.call(Helper::GetCount, [status, library.byte, out(&mut bytes)]);
            // After an error the status does not say how much was written.
            if error != 0 {
                return self.store(call, self.count);
            }
            let mut all = bytes as usize;
            if bytes == Abi::UNDEFINED {
                library.call(Helper::GetElementsLarge, [status, library.byte, out(&mut all)]);
            } else {
                self.check((all / self.layout.size).min(self.count));
            }
            if role().stores() && !gaps::leave(call, self, (*library.fields(status))[0], all.min(self.bytes())) {
                self.store(call, all.div_ceil(self.layout.size).min(self.count));
            }
        }
    }

    /// Checksums and stores the buffer after a call has filled all of it.
    pub(super) unsafe fn filled(&self, call: &mut Call<'_>) {
        if self.is_checked {
            // SAFETY: the library has just written the buffer.
            unsafe { self.check(self.count) };
        }
        match &self.route {
            // SAFETY: as above.
            Some(route) if self.is_checked => unsafe { gaps::leave_or_store(call, self, route) },
            _ => self.store(call, self.count),
        }
    }

    pub(super) fn store(&self, call: &mut Call<'_>, elements: usize) {
        if role().stores() && !has_option(option::IS_DISCARDED) {
            datatype::ranges(&self.layout, self.address as isize, elements)
                .for_each(|(at, bytes)| call.wrote(at as usize, bytes));
        }
    }

    /// Adds a sample of the first `elements` to the checksum.
    #[inline]
    unsafe fn check(&self, elements: usize) {
        log::add_data(core::iter::once(elements as u64));
        self.each_sample(elements, |mut sample| {
            sample.has_padding = sample.has_padding && !has_option(option::CHECKS_PADDING);
            // SAFETY: the caller knows that these elements were written; only their blocks are read.
            let words = unsafe { sample.words() };
            if self.may_be_struct(elements) { log::add_untyped_data(words) } else { log::add_data(words) }
        });
    }

    /// Programs send structs as bytes. One that can have padding has at least two members, one of them aligned.
    #[inline]
    pub(super) fn may_be_struct(&self, elements: usize) -> bool {
        let bytes = elements * self.layout.size;
        self.layout.is_bytes && self.layout.is_contiguous() && bytes >= 8 && bytes.is_multiple_of(4)
    }

    /// Calls `visit` for each part of the first `elements` that a checksum covers.
    #[inline]
    pub(super) fn each_sample(&self, elements: usize, mut visit: impl FnMut(Sample)) {
        let layout = &self.layout;
        let mut sample = |offset, bytes, most| {
            visit(Sample {
                address: self.address.wrapping_add_signed(offset),
                bytes,
                most,
                has_padding: layout.has_padding,
            });
        };
        if layout.is_contiguous() {
            return sample(layout.hull.0, elements * layout.size, SAMPLED_WORDS);
        }
        for element in spread(elements, SAMPLED_ELEMENTS) {
            for &(offset, bytes) in layout.exact_blocks().iter().take(SAMPLED_BLOCKS) {
                sample((element as isize * layout.extent).wrapping_add(offset), bytes, SAMPLED_ELEMENTS);
            }
        }
    }
}

/// The buffers that a successful call fills on this rank, according to its row in the table of MPI functions.
pub(super) unsafe fn of_call(call: &Call<'_>) -> Vec<Span> {
    let outputs = call.target.entry.function.outputs.iter();
    let buffers = outputs.filter_map(|output| if let Output::Buffer(it) = output { Some(it) } else { None });
    // SAFETY: the library has accepted the arguments.
    buffers.flat_map(|buffer| unsafe { written(call, buffer) }).collect()
}

/// The parts of `buffer` that a successful call writes on this rank.
pub(super) unsafe fn written(call: &Call<'_>, buffer: &Buffer) -> Vec<Span> {
    let (mut spans, library) = (Vec::new(), call.library);
    // SAFETY: the library has accepted the arguments. The array has a count for each process.
    unsafe {
        let route = Route::of_collective(call);
        each_span(call, buffer, &mut |span| spans.push(span.on(route.clone())));
        // In place, the buffer holds the input for all ranks, and the library may leave anything in the rest of it.
        if call.word(0) == library.abi.in_place && call.target.entry.function.reduces_and_scatters() {
            let ranks = Group { library, communicator: call.handle(5) }.peers();
            let count = |rank| match (buffer.amount, call.target.entry.is_large) {
                (Amount::Own(at), true) => *call.pointer::<i64>(at).add(rank),
                (Amount::Own(at), false) => (*call.pointer::<i32>(at).add(rank)).into(),
                _ => call.count(2),
            };
            let all = (0..ranks as usize).map(count).sum();
            spans.push(Span::new(library, call.word(buffer.address), all, call.handle(buffer.datatype)).unchecked());
        }
    }
    spans
}

/// Calls `visit` for each part of `buffer` that the call fills on this rank.
pub(super) unsafe fn each_span(call: &Call<'_>, buffer: &Buffer, visit: &mut dyn FnMut(Span)) {
    let (library, address) = (call.library, call.word(buffer.address));
    let group = Group { library, communicator: buffer.communicator.map_or(0, |at| call.handle(at)) };
    // SAFETY: the library has accepted the arguments, and each array has an element for each process or neighbour.
    unsafe {
        if address == library.abi.in_place || !group.receives(call, buffer.ranks) {
            return;
        }
        let mut span = |peers, offset: isize, count, datatype| {
            visit(Span {
                peers,
                is_checked: buffer.is_filled,
                ..Span::new(library, address.wrapping_add_signed(offset), count, datatype)
            });
        };
        let element = |at: Argument, index: usize, is_wide: bool| {
            if is_wide { *call.pointer::<i64>(at).add(index) } else { (*call.pointer::<i32>(at).add(index)).into() }
        };
        let (datatype, is_large) = (call.handle(buffer.datatype), call.target.entry.is_large);
        let is_of_neighbors = matches!(buffer.amount, Amount::VaryingPerNeighbor(..) | Amount::TypedPerNeighbor(..));
        let peers = || if is_of_neighbors { group.sources() } else { group.peers() } as usize;
        match buffer.amount {
            Amount::One => span(Peers::Implied, 0, 1, datatype),
            Amount::Count(count) => span(Peers::Implied, 0, call.count(count), datatype),
            Amount::PerRank(count) => {
                span(Peers::Each(call.count(count) as u64), 0, call.count(count) * group.peers(), datatype);
            }
            Amount::PerNeighbor(count) => span(Peers::Implied, 0, call.count(count) * group.sources(), datatype),
            Amount::Own(counts) => {
                span(Peers::Implied, 0, element(counts, group.ask(Helper::CommRank) as usize, is_large), datatype);
            }
            Amount::Partitions(parts, count) => {
                span(Peers::Implied, 0, i64::from(call.int(parts)) * call.word(count) as i64, datatype);
            }
            Amount::Varying(counts, offsets) | Amount::VaryingPerNeighbor(counts, offsets) => {
                for peer in (0..peers()).filter(|&peer| element(counts, peer, is_large) > 0) {
                    let offset = element(offsets, peer, is_large) as isize * datatype::layout(library, datatype).extent;
                    span(Peers::One(peer as u64), offset, element(counts, peer, is_large), datatype);
                }
            }
            Amount::Typed(counts, offsets) | Amount::TypedPerNeighbor(counts, offsets) => {
                for peer in 0..peers() {
                    let datatype = library.read_handle(library.element(call.word(buffer.datatype), peer));
                    span(
                        Peers::One(peer as u64),
                        element(offsets, peer, is_large || is_of_neighbors) as isize,
                        element(counts, peer, is_large),
                        datatype,
                    );
                }
            }
        }
    }
}

/// The processes of a collective. Every method needs a valid communicator.
pub(super) struct Group<'a> {
    pub(super) library: &'a Library,
    pub(super) communicator: usize,
}

impl Group<'_> {
    unsafe fn ask(&self, helper: Helper) -> i32 {
        // SAFETY: the communicator is valid.
        unsafe { self.library.ask(helper, self.communicator) }
    }

    /// Whether this rank is one of `ranks`.
    unsafe fn receives(&self, call: &Call<'_>, ranks: Ranks) -> bool {
        let (Ranks::Root(root) | Ranks::Receivers(root) | Ranks::Others(root)) = ranks else { return true };
        let (root, abi) = (call.int(root), self.library.abi);
        // In an intercommunicator the root passes MPI_ROOT, and the rest of its group MPI_PROC_NULL.
        if root < 0 {
            return root == abi.root && matches!(ranks, Ranks::Root(_));
        }
        // SAFETY: the communicator is valid.
        let is_root = unsafe { self.ask(Helper::CommTestInter) == 0 && self.ask(Helper::CommRank) == root };
        matches!(ranks, Ranks::Receivers(_)) || is_root == matches!(ranks, Ranks::Root(_))
    }

    /// How many processes send to this one in a collective.
    pub(super) unsafe fn peers(&self) -> i64 {
        // SAFETY: the communicator is valid.
        unsafe {
            self.ask(if self.ask(Helper::CommTestInter) == 0 { Helper::CommSize } else { Helper::CommRemoteSize })
                .into()
        }
    }

    /// How many processes send to this one in a neighbourhood collective.
    unsafe fn sources(&self) -> i64 {
        let [cartesian, graph, _] = self.library.abi.topologies;
        let (mut sources, mut unused) = (0i32, 0i32);
        // SAFETY: the communicator is valid, and has a topology.
        unsafe {
            let (communicator, topology) = (self.communicator, self.ask(Helper::TopologyTest));
            if topology == cartesian {
                sources = 2 * self.ask(Helper::CartDimensions);
            } else if topology == graph {
                self.library.call(
                    Helper::GraphNeighbors,
                    [communicator, self.ask(Helper::CommRank) as usize, out(&mut sources)],
                );
            } else {
                self.library.call(
                    Helper::DistGraphNeighbors,
                    [communicator, out(&mut sources), out(&mut unused), out(&mut unused)],
                );
            }
        }
        sources.into()
    }
}

#[cfg(test)]
mod tests {
    use super::{Sample, spread};

    #[test]
    fn a_sample_has_both_ends_and_all_of_a_short_range() {
        assert_eq!(spread(3, 4).collect::<Vec<_>>(), [0, 1, 2]);
        assert_eq!(spread(100, 4).collect::<Vec<_>>(), [0, 25, 50, 99]);
        assert_eq!(spread(0, 4).count(), 0);
        let bytes = [1u8, 0, 0, 0, 0, 0, 0, 0, 2, 3, 9];
        let sample = Sample { address: bytes.as_ptr().addr(), bytes: 10, most: 4, has_padding: false };
        // SAFETY: a part of the local array.
        assert_eq!(unsafe { sample.words() }.collect::<Vec<_>>(), [1, 0x0203]);
    }
}
