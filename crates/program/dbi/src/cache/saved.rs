//! Writes the cache to a file, and reads it back in a later run of the same program.
//!
//! The file has the cache's memory as it is, so it suits only an engine with the same code at the same addresses. It also has
//! the program's bytes for each block. A block that is read back stays unreachable unless the program has those bytes there
//! again, at once or when it has loaded their library.

use super::adding::MANY_BLOCKS;
use super::find::HASH_MULTIPLIER;
use super::pages::Lists;
use super::{Cache, Fragment, NONE};
use crate::decode::SOURCE_BYTES;
use crate::host::Host;
use crate::schedule::Role;
use core::ops::Range;
use relive_sys::linux::syscall::{self, combine_key};

/// While a block is adopted, the slot of the one that comes this much later is fetched.
const PREFETCH_DISTANCE: usize = 8;

/// The start of the file. The memory that [`Cache::parts`] lists follows it.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
struct Sizes {
    blocks_end: usize,
    literals_end: usize,
    fragments: usize,
    exits: usize,
    marks: usize,
    sources: usize,
    /// Of that memory. A crash of the machine can leave a file with holes.
    checksum: u64,
}

fn addresses_of(sizes: *const Sizes) -> Range<usize> {
    sizes.addr()..sizes.addr() + size_of::<Sizes>()
}

/// Reads or writes each of `parts` in turn, from `offset` in the file on. Returns whether all were transferred whole.
///
/// # Safety
/// `call` is `pread64` or `pwrite64`, and may use that memory.
unsafe fn transfer(call: usize, fd: u32, parts: &[Range<usize>], mut offset: usize) -> bool {
    parts.iter().all(|part| {
        // SAFETY: guaranteed by the caller.
        let done = unsafe { syscall::syscall6(call, fd as usize, part.start, part.len(), offset, 0, 0) };
        offset += part.len();
        done.cast_unsigned() == part.len()
    })
}

/// # Safety
/// The `parts` are readable.
unsafe fn checksum(parts: &[Range<usize>]) -> u64 {
    // Independent lanes hide the latency of the multiplications.
    let mut lanes = [0u64; 8];
    let mix = |sum: u64, word: u64| (sum ^ word).wrapping_mul(HASH_MULTIPLIER).rotate_left(29);
    for part in parts {
        // SAFETY: guaranteed by the caller.
        let bytes = unsafe { core::slice::from_raw_parts(part.start as *const u8, part.len()) };
        let (rows, rest) = bytes.as_chunks::<64>();
        for row in rows {
            for (lane, word) in lanes.iter_mut().zip(row.as_chunks().0) {
                *lane = mix(*lane, u64::from_le_bytes(*word));
            }
        }
        lanes[0] = rest.iter().fold(mix(lanes[0], part.len() as u64), |sum, &byte| mix(sum, byte.into()));
    }
    lanes.into_iter().fold(0, mix)
}

impl Fragment {
    fn can_be_adopted(&self) -> bool {
        !self.flushed && !self.checked && self.source != NONE
    }
}

impl Cache {
    /// A hash of the addresses that translated code depends on, and of where the program has code at present.
    pub(crate) fn key(&self) -> u64 {
        let own = [self.space.address(), self.tables.plain.address(), self.stubs.routines.end()];
        let program = self.layout.code_ranges().flat_map(|range| [range.start, range.end]);
        own.into_iter().chain(program).fold(0, combine_key)
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            blocks_end: self.space.blocks_end,
            literals_end: self.space.literals_end,
            fragments: self.fragments.len(),
            exits: self.exits.len(),
            marks: self.marks.len(),
            sources: self.sources.len(),
            checksum: 0,
        }
    }

    /// The addresses of all that a cache of these sizes has in use, or `None` if this one has less room.
    fn parts(&self, sizes: &Sizes) -> Option<[Range<usize>; 6]> {
        let [blocks, stubs_and_literals] = self.space.parts(sizes.blocks_end, sizes.exits, sizes.literals_end)?;
        Some([
            blocks,
            stubs_and_literals,
            self.fragments.addresses(sizes.fragments)?,
            self.exits.addresses(sizes.exits)?,
            // A damaged file must not replace the marks of the shared stubs.
            self.marks.addresses(self.routine_marks)?.end
                ..self.marks.addresses(sizes.marks.max(self.routine_marks))?.end,
            self.sources.addresses(sizes.sources)?,
        ])
    }

    /// The number of blocks that were loaded, and that of the blocks of files that have been translated since.
    pub(crate) fn loaded_and_new(&self) -> [usize; 2] {
        let is_of_file = |fragment: &&Fragment| fragment.source == NONE && !fragment.flushed;
        [self.loaded, self.fragments[self.loaded..].iter().filter(is_of_file).count()]
    }

    /// Writes the cache to the empty file `fd`, if that takes at most `bytes_max` bytes. Returns whether it has.
    pub(crate) fn save(&mut self, host: &impl Host, fd: u32, bytes_max: usize) -> bool {
        for number in 0..self.fragments.len() {
            let fragment = self.fragments[number];
            if fragment.source == NONE && !fragment.flushed {
                let mut buffer = [0; SOURCE_BYTES];
                let source = self.unchanging_bytes(host, &fragment, &mut buffer);
                self.fragments[number].source = source.and_then(|bytes| self.save_source(bytes)).unwrap_or(NONE);
            }
        }
        let mut sizes = self.sizes();
        let parts = self.parts(&sizes).expect("a cache has room for what it holds");
        // SAFETY: the parts are the cache's own memory.
        sizes.checksum = unsafe { checksum(&parts) };
        let bytes = size_of::<Sizes>() + parts.iter().map(Range::len).sum::<usize>();
        // SAFETY: the calls only read the cache's memory, which nothing changes while the caller holds its lock.
        bytes <= bytes_max
            && unsafe {
                transfer(syscall::number::PWRITE64, fd, &[addresses_of(&raw const sizes)], 0)
                    && transfer(syscall::number::PWRITE64, fd, &parts, size_of::<Sizes>())
            }
    }

    /// Fills the empty cache from the file `fd`. Returns whether the file was whole.
    ///
    /// # Safety
    /// No thread is in the cache. The file was [saved](Self::save) by a cache with the same [key](Self::key), whose host and
    /// tool would have translated the same bytes in the same way, unless this scheduler names an instruction in them.
    pub(crate) unsafe fn load(&mut self, host: &impl Host, fd: u32) -> bool {
        assert!(self.fragments.is_empty(), "only an empty cache can be loaded");
        let mut sizes = Sizes::default();
        // SAFETY: any bytes are valid sizes.
        let has_sizes = unsafe { transfer(syscall::number::PREAD64, fd, &[addresses_of(&raw mut sizes)], 0) };
        let (true, Some(parts)) = (has_sizes, self.parts(&sizes)) else { return false };
        if sizes.fragments >= MANY_BLOCKS as usize {
            self.use_huge_pages();
        }
        // SAFETY: the parts are the cache's own memory. The caller guarantees that a whole file has valid elements for them.
        unsafe {
            if !transfer(syscall::number::PREAD64, fd, &parts, size_of::<Sizes>()) || checksum(&parts) != sizes.checksum
            {
                return false;
            }
            self.fragments.set_length(sizes.fragments);
            self.exits.set_length(sizes.exits);
            self.marks.set_length(sizes.marks);
            self.sources.set_length(sizes.sources);
        }
        self.loaded = sizes.fragments;
        self.space.blocks_end = sizes.blocks_end;
        self.space.literals_end = sizes.literals_end;
        self.index.reserve(sizes.fragments);
        for number in 0..sizes.fragments as u32 {
            if let Some(later) = self.fragments.get(number as usize + PREFETCH_DISTANCE) {
                self.index.prefetch(later.start);
            }
            self.adopt(host, number);
        }
        true
    }

    /// Makes a loaded block reachable if it is still right. Otherwise it takes away the links that lead there.
    fn adopt(&mut self, host: &impl Host, number: u32) {
        let saved = self.fragments[number as usize];
        self.fragments[number as usize] =
            Fragment { flushed: true, is_listed: false, is_in_table: false, older: NONE, ..saved };
        if !self.is_still_right(host, &saved) {
            if saved.can_be_adopted() && self.layout.code_kind(saved.start).is_none() {
                self.unmapped.add(number, &mut self.fragments[number as usize]);
            }
            return self.unlink_arrivals(number);
        }
        self.make_reachable(number);
        if saved.is_in_table {
            self.add_pad(number);
        }
    }

    /// Adopts the loaded blocks of the mapping around `address`, if it has appeared since. Returns whether there were any.
    pub(super) fn adopt_library(&mut self, host: &impl Host, address: u64) -> bool {
        if !self.unmapped.has_page_of(address, &self.fragments) {
            return false;
        }
        let Some(mapping) = self.layout.code_ranges().find(|range| range.contains(&address)) else { return false };
        // A list through `older`, which a reachable block does not use.
        let mut adopted = NONE;
        for list in Lists::of(&mapping) {
            let mut number = self.unmapped.take(list);
            while let Some(fragment) = self.fragments.get_mut(number as usize) {
                let next = fragment.next_in_page;
                fragment.flushed = false;
                fragment.is_in_table = fragment.prologue.is_pad();
                self.adopt(host, number);
                if !self.fragments[number as usize].flushed {
                    self.fragments[number as usize].older = core::mem::replace(&mut adopted, number);
                }
                number = next;
            }
        }
        while adopted != NONE {
            self.link_exits(adopted);
            adopted = core::mem::replace(&mut self.fragments[adopted as usize].older, NONE);
        }
        true
    }

    fn is_still_right(&mut self, host: &impl Host, saved: &Fragment) -> bool {
        if !saved.can_be_adopted() {
            return false;
        }
        let range = saved.start..saved.end;
        let has_same_role = host.scheduler().is_none_or(|scheduler| {
            scheduler.counts(saved.start) == (saved.role != Role::Uncounted) && !scheduler.names_instructions(&range)
        });
        let mut buffer = [0; SOURCE_BYTES];
        let now = self.unchanging_bytes(host, saved, &mut buffer);
        has_same_role && now.is_some_and(|now| self.sources[saved.source as usize..].starts_with(now))
    }

    /// The program's bytes at the addresses of a block, if they can change only with their mapping.
    fn unchanging_bytes<'a>(&mut self, host: &impl Host, of: &Fragment, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
        let (kind, until) = self.layout.code_kind(of.start)?;
        let bytes = &mut buffer[..(of.end - of.start) as usize];
        if kind.needs_check() || of.end > until {
            return None;
        }
        let length = self.readable.read(host, of.start, bytes, self.layout.stays_readable(kind));
        (length == bytes.len()).then_some(bytes)
    }
}
