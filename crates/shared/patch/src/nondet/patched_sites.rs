//! Patches nondeterministic instructions to `ud2`, and keeps the table of their original bytes.
//!
//! The `SIGILL` handler, first the stage-0 loader's and later the runtime's, looks instructions up there. The table
//! lies at a fixed address so that it outlives the loader. Handlers read it without a lock while other threads change
//! it.

use super::searched::{EntryBuilder, ScanCache};
use super::{Kind, NondetInsn, Tally, find};
use crate::analysis::functions::{CodeAnalysis, File};
use crate::rewrite::taken;
use core::cell::{OnceCell, UnsafeCell};
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use relive_sys::abi::cpuid::Leaf;
use relive_sys::image::address_map::{OWN, PATCHED_SITES};
use relive_sys::linux::constants::neg_errno::EEXIST;
use relive_sys::linux::constants::{PAGE, PATH_MAX, READ_WRITE};
use relive_sys::linux::syscall::number::{MMAP, MPROTECT};
use relive_sys::linux::syscall::{self, syscall6};

/// `ud2`.
const TRAP: [u8; 2] = [0x0F, 0x0B];
pub(super) const READ_EXEC: usize = 5;
pub(super) const ALL: usize = 7;
/// More sites than all libraries of a large program have.
const MAX_SITES: usize = 1 << 14;

/// The maximum number of `cpuid` leaves.
const LEAVES_MAX: usize = 256;
/// Set in a site's address if the instruction belongs to libc, so that its result is not recorded.
const UNRECORDED: usize = 1 << 63;

/// How many bytes of an instruction are saved. Longer ones have redundant prefixes.
pub(super) const SAVED_BYTES: usize = 8;

/// The address of a patched instruction, and its original bytes.
#[derive(Debug)]
#[repr(C)]
struct PatchedSite {
    address: AtomicUsize,
    bytes: AtomicU64,
}

/// The patched nondeterministic instructions of a process, and the `cpuid` table that answers them.
#[derive(Debug)]
#[repr(C)]
pub struct PatchedSites {
    /// No entry from this index on was ever used.
    used: AtomicU32,
    /// Hits that were not patched because they may be data.
    unsure: AtomicU32,
    unsure_tsc: AtomicU32,
    /// The number of entries in the `cpuid` table.
    leaf_count: AtomicU32,
    /// Set for a trace that was recorded before `lsl` was patched.
    leaves_lsl_alone: AtomicBool,
    /// Set once an instruction was left unpatched because the list was full.
    has_overflowed: AtomicBool,
    leaves: UnsafeCell<[Leaf; LEAVES_MAX]>,
    list: [PatchedSite; MAX_SITES],
}

impl PatchedSites {
    /// The calling process's table, mapped on first use. `None` if `mmap` fails.
    pub fn own() -> Option<&'static Self> {
        /// `MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_FIXED_NOREPLACE`
        const FRESH: usize = 2 | 0x20 | 0x4000 | 0x10_0000;
        // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
        let mapped = unsafe { syscall6(MMAP, PATCHED_SITES, size_of::<Self>(), READ_WRITE, FRESH, usize::MAX, 0) };
        // SAFETY: the mapping has this size, is zeroed or was set up here before, and is never unmapped. One thread
        // writes the non-atomic part before others read it.
        (mapped == PATCHED_SITES as isize || mapped == EEXIST).then(|| unsafe { &*(PATCHED_SITES as *const Self) })
    }

    /// The original instruction at `address`, and whether its result is to be recorded. libc's are not: it reads the
    /// TSC while it spins on a lock, a varying number of times.
    pub fn at(&self, address: usize) -> Option<(NondetInsn, bool)> {
        let (site, kept) = self.used().iter().find_map(|site| {
            let kept = site.address.load(Ordering::Acquire);
            (kept & !UNRECORDED == address).then_some((site, kept))
        })?;
        let found = NondetInsn::at(&site.bytes.load(Ordering::Relaxed).to_le_bytes())?;
        Some((found, kept & UNRECORDED == 0))
    }

    /// The sites in `range` whose results are recorded.
    pub(super) fn recorded_in(&self, range: &Range<usize>) -> impl Iterator<Item = (usize, NondetInsn)> {
        let patched = self.used().iter().map(|site| (site.address.load(Ordering::Acquire), site));
        patched.filter(|(address, _)| range.contains(address)).filter_map(|(address, site)| {
            Some((address, NondetInsn::at(&site.bytes.load(Ordering::Relaxed).to_le_bytes())?))
        })
    }

    /// Whether `range` has sites whose results are recorded.
    pub fn has_recorded(&self, range: &Range<usize>) -> bool {
        self.recorded_in(range).next().is_some()
    }

    /// Whether `range` has sites.
    pub fn has_any(&self, range: &Range<usize>) -> bool {
        let mut addresses = self.used().iter().map(|site| site.address.load(Ordering::Acquire) & !UNRECORDED);
        addresses.any(|address| address != 0 && range.contains(&address))
    }

    /// Gives all sites their original bytes, and forgets them. `restored` gets the address of each.
    ///
    /// # Panics
    /// If a page can no longer be made writable.
    ///
    /// # Safety
    /// No thread may be running the code, whose pages must still be mapped as they were when they were patched.
    pub unsafe fn restore(&self, mut restored: impl FnMut(usize)) {
        let pages = |site: &PatchedSite| {
            let address = site.address.load(Ordering::Relaxed) & !UNRECORDED;
            address & !(PAGE - 1)..(address + TRAP.len()).next_multiple_of(PAGE)
        };
        for sites in self.used().chunk_by(|a, b| pages(a) == pages(b)).filter(|sites| pages(&sites[0]).start != 0) {
            // SAFETY: guaranteed by the caller; the code is writable while it is changed.
            unsafe {
                assert!(protect(&pages(&sites[0]), ALL), "code that was patched can be patched again");
                for site in sites {
                    let address = site.address.load(Ordering::Relaxed) & !UNRECORDED;
                    let original = site.bytes.load(Ordering::Relaxed).to_le_bytes();
                    core::ptr::copy_nonoverlapping(original.as_ptr(), address as *mut u8, TRAP.len());
                    restored(address);
                }
                protect(&pages(&sites[0]), READ_EXEC);
            }
        }
        self.used.store(0, Ordering::Release);
    }

    /// The table that answers `cpuid` and `xgetbv`; empty until it is set.
    pub fn leaves(&self) -> &[Leaf] {
        let count = self.leaf_count.load(Ordering::Acquire) as usize;
        // SAFETY: the leaves are written before the count, and never again.
        unsafe { &(&*self.leaves.get())[..count.min(LEAVES_MAX)] }
    }

    /// Sets the `cpuid` table, unless it is set already.
    ///
    /// # Safety
    /// The process must have only one thread.
    pub unsafe fn set_leaves(&self, leaves: &[Leaf]) {
        let count = leaves.len().min(LEAVES_MAX);
        if self.leaf_count.load(Ordering::Acquire) == 0 {
            // SAFETY: the caller guarantees that no other thread reads the table.
            unsafe { (&mut *self.leaves.get())[..count].copy_from_slice(&leaves[..count]) };
            self.leaf_count.store(count as u32, Ordering::Release);
        }
    }

    /// From now on `lsl` is not patched, as in a recording of an older format.
    pub fn leave_lsl_alone(&self) {
        self.leaves_lsl_alone.store(true, Ordering::Relaxed);
    }

    /// How many hits were not patched because they may be data.
    pub fn unsure(&self) -> u32 {
        self.unsure.load(Ordering::Relaxed)
    }

    /// How many of the unpatched hits look like `rdtsc` or `rdtscp`.
    pub fn unsure_tsc(&self) -> u32 {
        self.unsure_tsc.load(Ordering::Relaxed)
    }

    /// Whether an instruction was left unpatched because the table was full.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed.load(Ordering::Relaxed)
    }

    /// Adds the traps in `range` to the record of [`taken`] bytes. [`patch`] leaves that to the runtime, because the
    /// starter has no such record. A trap is always the first patch of its bytes.
    pub fn mark_taken(&self, range: &Range<usize>) {
        for site in self.used() {
            let address = site.address.load(Ordering::Acquire) & !UNRECORDED;
            if address != 0
                && range.contains(&address)
                && let Some(insn) = NondetInsn::at(&site.bytes.load(Ordering::Relaxed).to_le_bytes())
            {
                taken::take(address..address + insn.length);
            }
        }
    }

    fn used(&self) -> &[PatchedSite] {
        &self.list[..self.used.load(Ordering::Acquire) as usize]
    }

    /// Forgets the sites in a range that was unmapped or replaced.
    pub fn forget(&self, range: &Range<usize>) {
        for site in
            self.used().iter().filter(|site| range.contains(&(site.address.load(Ordering::Relaxed) & !UNRECORDED)))
        {
            site.address.store(0, Ordering::Release);
        }
    }

    /// Updates the sites in `range` after its memory was moved to `to`.
    pub fn follow(&self, range: &Range<usize>, to: usize) {
        for site in self.used() {
            let kept = site.address.load(Ordering::Relaxed);
            if range.contains(&(kept & !UNRECORDED)) {
                site.address.store(kept.wrapping_sub(range.start).wrapping_add(to), Ordering::Release);
            }
        }
    }

    /// Adds a site, unless the table is full. Calls must not overlap.
    fn keep(&self, address: usize, bytes: [u8; SAVED_BYTES]) {
        let used = self.used().len();
        let free = self.used().iter().position(|site| site.address.load(Ordering::Relaxed) == 0).unwrap_or(used);
        let Some(site) = self.list.get(free) else { return self.has_overflowed.store(true, Ordering::Relaxed) };
        site.bytes.store(u64::from_le_bytes(bytes), Ordering::Relaxed);
        site.address.store(address, Ordering::Release);
        self.used.fetch_max(free as u32 + 1, Ordering::AcqRel);
    }
}

/// Patches the nondeterministic instructions in `range` to `ud2`, and returns the counts of the scan. `range` maps
/// `file` from `offset` on.
///
/// # Safety
/// The range must be a private, executable mapping of the file that no thread is running. Calls must not overlap.
pub unsafe fn patch(
    patched: &PatchedSites,
    range: &Range<usize>,
    file: &File,
    offset: usize,
    known: &ScanCache<'_>,
) -> Tally {
    let range = &file.clip_to_file(range, offset);
    // The runtime must learn of the real processor, whose registers it saves, and not of the program's.
    if OWN.contains(&range.start) || range.contains(&(patch as *const ()).addr()) {
        return Tally::default();
    }
    let unrecorded = OnceCell::new();
    let mut keep = |at: usize, kept: [u8; SAVED_BYTES]| {
        let is_lsl = NondetInsn::at(&kept).is_some_and(|found| found.kind == Kind::Limit);
        if is_lsl && patched.leaves_lsl_alone.load(Ordering::Relaxed) {
            return;
        }
        let unrecorded = *unrecorded.get_or_init(|| if is_libc(file.descriptor()) { UNRECORDED } else { 0 });
        patched.keep((range.start + at) | unrecorded, kept);
    };
    let tally = {
        // SAFETY: the caller guarantees mapped code, which is only changed after this block.
        let code = unsafe { core::slice::from_raw_parts(range.start as *const u8, range.len()) };
        let key = file.range_key(range.len(), offset);
        let recalled = key.and_then(|key| super::searched::recall((known.recall)(key)?, code, &mut keep));
        recalled.unwrap_or_else(|| {
            let mut found = EntryBuilder::new();
            let tally = find(code, offset, &mut CodeAnalysis::of(file), |at, insn, bytes| {
                let mut kept = [0; SAVED_BYTES];
                if let Some(slot) = kept.get_mut(..insn.length) {
                    slot.copy_from_slice(bytes);
                    keep(at - offset, kept);
                    found.add(at - offset, kept);
                }
            });
            if let (Some(key), Some(words)) = (key, found.words(&tally)) {
                (known.remember)(key, words);
            }
            tally
        })
    };
    patched.unsure.fetch_add(tally.unsure, Ordering::Relaxed);
    patched.unsure_tsc.fetch_add(tally.unsure_tsc, Ordering::Relaxed);
    // SAFETY: guaranteed by the caller; the code is writable while it is patched.
    unsafe {
        if tally.found > 0 && protect(range, ALL) {
            for address in patched.used().iter().map(|site| site.address.load(Ordering::Relaxed) & !UNRECORDED) {
                if range.contains(&address) {
                    core::ptr::copy_nonoverlapping(TRAP.as_ptr(), address as *mut u8, TRAP.len());
                }
            }
            protect(range, READ_EXEC);
        }
    }
    tally
}

/// File name prefixes of glibc's dynamic linker.
const LOADERS: [&[u8]; 2] = [b"ld-linux-", b"ld-2."];

/// Whether the open file is libc, libpthread or the dynamic linker.
pub fn is_libc(fd: u32) -> bool {
    const PARTS: [&[u8]; 3] = [b"libc.so.", b"libc-", b"libpthread"];
    let mut path = [0; PATH_MAX];
    syscall::path_of(fd, &mut path).is_some_and(|path| is_called(path, &PARTS) || is_loader(path))
}

/// Whether `path` names glibc's dynamic linker.
pub fn is_loader(path: &[u8]) -> bool {
    is_called(path, &LOADERS)
}

fn is_called(path: &[u8], beginnings: &[&[u8]]) -> bool {
    let name = path.rsplit(|&byte| byte == b'/').next();
    name.is_some_and(|name| beginnings.iter().any(|known| name.starts_with(known)))
}

pub(super) unsafe fn protect(range: &Range<usize>, rights: usize) -> bool {
    let (start, end) = (range.start & !(PAGE - 1), range.end.next_multiple_of(PAGE));
    // SAFETY: guaranteed by the caller.
    unsafe { syscall6(MPROTECT, start, end - start, rights, 0, 0, 0) == 0 }
}
