//! Chooses the pages of generated code that are write-protected, so that their blocks need not check themselves.
//!
//! Every so many self-checks a thread reports where it is. A page is protected once its checks have cost about as much
//! as translating it again, if it has not changed meanwhile. A write opens it, and it starts over.

use super::Cache;
use crate::arena::{Arena, Array};
use crate::host::Host;
use crate::layout::CodeKind;
use core::ops::Range;
use relive_sys::linux::constants::{PAGE_U64, PROT_EXEC, PROT_READ, PROT_WRITE};
use relive_sys::linux::syscall::number::MPROTECT;
use relive_sys::linux::syscall::syscall6;

/// The number of reports after which a page is protected.
const HOT: u16 = 16;
/// That number doubles after this many writes to the page, up to a few times.
const WRITES_PER_DOUBLING: u8 = 4;
const DOUBLINGS_MAX: u8 = 4;
/// Each protected range splits a mapping, and the kernel allows a process 65,530 of those.
const PROTECTED_RANGES_MAX: usize = 2048;

/// What is known about one page.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Heat {
    page: u64,
    /// A hash of its bytes at the first of the `reports`.
    contents: u64,
    reports: u16,
    writes: u8,
}

/// A direct-mapped table of pages.
#[derive(Debug)]
pub(super) struct Heats(Array<Heat>);

impl Heats {
    const COUNT: usize = 1 << 13;
    pub(super) const BYTES: usize = Self::COUNT * size_of::<Heat>();

    pub(super) fn new(arena: &mut Arena) -> Option<Self> {
        let mut pages = arena.array(Self::COUNT)?;
        pages.adopt_zeroed(Heat::default());
        Some(Self(pages))
    }

    fn of(&mut self, page: u64) -> &mut Heat {
        let heat = &mut self.0[super::hash(page / PAGE_U64, Self::COUNT)];
        if heat.page != page {
            *heat = Heat { page, ..Heat::default() };
        }
        heat
    }
}

/// The page that contains `address`.
pub(crate) fn page_of(address: u64) -> Range<u64> {
    let start = address - address % PAGE_U64;
    start..start.saturating_add(PAGE_U64)
}

fn hash_of_page(host: &impl Host, page: u64) -> u64 {
    const FNV_PRIME: u64 = 0x0100_0000_01B3;
    let mut bytes = [0; PAGE_U64 as usize];
    host.read(page, &mut bytes);
    let mix = |hash: u64, word: &[u8; 8]| (hash.rotate_left(29) ^ u64::from_le_bytes(*word)).wrapping_mul(FNV_PRIME);
    bytes.as_chunks().0.iter().fold(0, mix)
}

fn set_protection(range: &Range<u64>, protection: usize) -> bool {
    // SAFETY: the pages stay readable and executable, and the translator opens them when they are written to.
    unsafe { syscall6(MPROTECT, range.start as usize, (range.end - range.start) as usize, protection, 0, 0, 0) == 0 }
}

impl Cache {
    /// Counts a report from the self-checking block at `ip`. Returns whether its page should be protected now.
    pub(crate) fn is_hot(&mut self, host: &impl Host, ip: u64) -> bool {
        if !matches!(self.layout.code_kind(ip), Some((CodeKind::Writable, _))) {
            return false;
        }
        let heat = self.heats.of(page_of(ip).start);
        heat.reports += 1;
        if heat.reports == 1 {
            heat.contents = hash_of_page(host, heat.page);
        }
        if heat.reports < HOT << (heat.writes / WRITES_PER_DOUBLING).min(DOUBLINGS_MAX) {
            return false;
        }
        heat.reports = 0;
        heat.contents == hash_of_page(host, heat.page)
    }

    /// Protects the page for which [`Self::is_hot`] has just returned `true`.
    pub(crate) fn protect(&mut self, ip: u64) {
        let page = page_of(ip);
        if self.layout.protected.count() < PROTECTED_RANGES_MAX && set_protection(&page, PROT_READ | PROT_EXEC) {
            self.layout.protected.set(&page, 1);
            self.flush(&page);
        }
    }

    /// Like [`Self::open`], for the page of a write that has faulted.
    pub(crate) fn open_written(&mut self, address: u64) {
        let page = page_of(address);
        if self.layout.protected.any(&page) {
            let heat = self.heats.of(page.start);
            heat.writes = heat.writes.saturating_add(1);
            self.open(&page);
        }
    }

    /// Makes the protected pages in `range`, which is aligned, writable again. Their blocks check themselves from now on.
    pub(crate) fn open(&mut self, range: &Range<u64>) {
        const ALL: usize = PROT_READ | PROT_WRITE | PROT_EXEC;
        while let Some(whole) = self.layout.protected.first_in(range) {
            let mut part = whole.start.max(range.start)..whole.end.min(range.end);
            if self.layout.protected.count() >= PROTECTED_RANGES_MAX || !set_protection(&part, ALL) {
                // This splits no mapping.
                part = whole;
                assert!(set_protection(&part, ALL), "cannot make protected code writable again");
            }
            self.layout.protected.set(&part, 0);
            self.flush(&part);
            self.openings += 1;
        }
    }
}
