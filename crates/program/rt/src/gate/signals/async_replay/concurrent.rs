//! Breakpoints in a multi-threaded process, where other threads may be executing the patched code and may have their
//! own breakpoints in it.
//!
//! A *site* is a range of instructions together with all breakpoints in it. Its out-of-line code is written once
//! (`site`). Adding or removing a breakpoint generates new code, and overlapping sites are merged.
//! No thread can slip through while a patch changes: it hits a trap, whose handler waits for the table's lock.
//!
//! Old out-of-line code is reused once no thread can still be in it, because each has had an event since or is waiting
//! in the runtime.
//!
//! Another thread may fork during a change, and the child then has a partial patch. So each change is noted before it
//! is made.

use super::Table;
use super::retired::RetiredSites;
use crate::state::checked_memory::read as read_memory;
use core::ops::Range;
use core::sync::atomic::{Ordering, compiler_fence};
use relive_patch::analysis::decode::Instruction;
use relive_patch::breakpoint::site::{self, BYTES, COPY_BYTES, INSTRUCTIONS, ThreadTest};
use relive_patch::breakpoint::{JUMP_BYTES, MAX_STUBS};
use relive_sys::linux::constants;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::signal::is_blocked;

/// The maximum length of one patch as it is passed to the launcher.
const PATCH_BYTES: usize = 8;
const NO_ASK: ThreadTest = ThreadTest { instruction: 0, thread: 0, stub: 0 };

/// A range of instructions that contains breakpoints.
#[derive(Clone, Copy, Debug)]
pub(super) struct Site {
    /// The start address, or 0 if this entry is free.
    entry: usize,
    /// The offset of each instruction, followed by the offset of the end.
    starts: [u8; INSTRUCTIONS + 1],
    count: usize,
    /// The address of the site's out-of-line code.
    pub(super) base: usize,
    gates: [usize; INSTRUCTIONS + 1],
    before: [u8; BYTES],
    now: [u8; BYTES],
}

/// All sites of the process.
#[derive(Debug)]
pub(super) struct ConcurrentSites {
    sites: [Site; MAX_STUBS],
    /// The site that is being patched, so that a child forked meanwhile can undo the change.
    changing: Site,
    retired: RetiredSites,
}

pub(super) const NO_SITE: Site = Site {
    entry: 0,
    starts: [0; INSTRUCTIONS + 1],
    count: 0,
    base: 0,
    gates: [0; INSTRUCTIONS + 1],
    before: [0; BYTES],
    now: [0; BYTES],
};

impl Site {
    fn length(&self) -> usize {
        usize::from(self.starts[self.count])
    }

    fn code(&self) -> Range<usize> {
        self.entry..self.entry + self.length()
    }

    /// The index of the instruction that begins at `pc`.
    fn instruction_at(&self, pc: usize) -> Option<usize> {
        let at = pc.checked_sub(self.entry)?;
        self.starts[..self.count].iter().position(|&start| usize::from(start) == at)
    }

    /// The address of the instruction whose relocated copy contains `pc`, and whether `pc` is the copy's start.
    fn original(&self, pc: usize) -> Option<(usize, bool)> {
        (0..self.count).find_map(|index| {
            let copy = self.gates[index + 1] - COPY_BYTES;
            let inside = (copy..self.gates[index + 1]).contains(&pc);
            inside.then_some((self.entry + usize::from(self.starts[index]), pc == copy))
        })
    }

    /// Assigns `other` in such a way that a child forked meanwhile sees either a complete site or a free entry.
    fn assign_fork_safe(&mut self, other: &Self) {
        self.entry = 0;
        compiler_fence(Ordering::SeqCst);
        *self = Self { entry: 0, ..*other };
        compiler_fence(Ordering::SeqCst);
        self.entry = other.entry;
        compiler_fence(Ordering::SeqCst);
    }

    /// Restores the original code, even if a change is only partly done. The process must have no other thread.
    fn undo(&self) {
        let (mut found, length) = ([0; BYTES], self.length());
        if read_memory(self.entry, &mut found[..length]) {
            // SAFETY: no other thread runs, and only the site's original bytes are written.
            unsafe {
                site::patch_live(self.entry, &self.starts[..=self.count], &found[..length], &self.before[..length])
            };
        }
    }

    /// Decodes instructions from `entry` until they reach at least `end`.
    fn decode(entry: usize, end: usize, before: &[u8; BYTES]) -> Option<Self> {
        let mut site = Self { entry, before: *before, now: *before, ..NO_SITE };
        while site.count == 0 || entry + site.length() < end {
            let at = site.length();
            let length = Instruction::at(before.get(at..)?)?.length;
            if site.count == INSTRUCTIONS || at + length > BYTES {
                return None;
            }
            site.count += 1;
            site.starts[site.count] = (at + length) as u8;
        }
        Some(site)
    }
}

impl ConcurrentSites {
    #[expect(clippy::large_stack_arrays, reason = "it only initialises a static")]
    pub(super) const NONE: Self = Self { sites: [NO_SITE; MAX_STUBS], changing: NO_SITE, retired: RetiredSites::EMPTY };

    /// The original contents of all patched code, as address, length and bytes.
    pub(super) fn patches(&self) -> impl Iterator<Item = [u64; 3]> + '_ {
        let words = |site: &Site| {
            let (entry, before, length) = (site.entry, site.before, site.length());
            (0..length).step_by(PATCH_BYTES).map(move |at| {
                let word = u64::from_le_bytes(*before[at..].first_chunk().expect("whole words"));
                [(entry + at) as u64, (length - at).min(PATCH_BYTES) as u64, word]
            })
        };
        self.sites.iter().filter(|site| site.entry != 0).flat_map(words)
    }

    /// The address at which a thread resumes after it has hit a trap at `pc`.
    pub(super) fn gate(&self, pc: usize) -> Option<usize> {
        let mut sites = self.sites.iter().filter(|site| site.entry != 0);
        sites.find_map(|site| site.instruction_at(pc).map(|index| site.gates[index]))
    }

    /// Like [`Site::original`], searching all sites, including retired ones.
    pub(super) fn original(&self, pc: usize) -> Option<(usize, bool)> {
        let used = self.sites.iter().filter(|site| site.entry != 0);
        used.chain(self.retired.sites()).find_map(|site| site.original(pc))
    }

    /// Reads the code at `from` as it is without any breakpoint.
    fn read_unpatched(&self, from: usize, bytes: &mut [u8; BYTES]) -> bool {
        let mut readable = BYTES;
        while readable > 0 && !read_memory(from, &mut bytes[..readable]) {
            // This may be the last mapped page, so retry up to its end.
            readable = if readable == BYTES { (PAGE - from % PAGE).min(BYTES - 1) } else { 0 };
        }
        for site in self.sites.iter().filter(|site| site.entry != 0) {
            for (index, pc) in site.code().enumerate() {
                if let Some(byte) = pc.checked_sub(from).and_then(|at| bytes.get_mut(at)) {
                    *byte = site.before[index];
                }
            }
        }
        readable > 0
    }
}

impl Table {
    /// Installs breakpoint `index`, whose stub and snapshot are ready, next to any breakpoints already in that code.
    pub(super) fn add_to_site(&mut self, index: usize) -> Option<()> {
        if is_blocked(constants::SIGTRAP) {
            return None;
        }
        let pc = self.breakpoints[index].pc;
        let start = pc - self.breakpoints[index].lead;
        let jumps = self.breakpoints[index].window >= JUMP_BYTES;
        let mut code = start..(pc + 1).max(start + if jumps { JUMP_BYTES } else { 1 });
        // The sites that overlap the range, which grows with each site that is merged into it.
        let mut joined = [false; MAX_STUBS];
        let site = loop {
            let mut before = [0; BYTES];
            let known = self.concurrent.read_unpatched(code.start, &mut before);
            let site = Site::decode(code.start, code.end, &before).filter(|_| known)?;
            code = site.code();
            let sites = self.concurrent.sites.iter().enumerate();
            let touches = |(_, s): &(usize, &Site)| s.entry != 0 && s.entry < code.end && code.start < s.code().end;
            let Some((other, found)) = sites.filter(touches).find(|(other, _)| !joined[*other]) else { break site };
            joined[other] = true;
            code = code.start.min(found.entry)..code.end.max(found.code().end);
        };
        site.instruction_at(pc)?;
        let into = match joined.iter().position(|&joined| joined) {
            Some(into) => into,
            None => self.concurrent.sites.iter().position(|site| site.entry == 0)?,
        };
        self.breakpoints[index].site = Some(into);
        let done = self.rebuild(site, into, &joined, Some(index));
        if done.is_none() {
            self.breakpoints[index].site = None;
        }
        done
    }

    /// Removes breakpoint `index` from its site.
    pub(super) fn remove_from_site(&mut self, index: usize) {
        let Some(own) = self.breakpoints[index].site.take() else { return };
        let site = self.concurrent.sites[own];
        let mut joined = [false; MAX_STUBS];
        joined[own] = true;
        let left = self.breakpoints.iter().any(|s| s.owner != 0 && s.site == Some(own));
        if left && self.rebuild(site, own, &joined, None).is_some() {
            return;
        }
        // If the launcher did not answer, the remaining breakpoints are dropped and their signals wait for the next
        // operation.
        self.breakpoints.iter_mut().filter(|s| s.site == Some(own)).for_each(|s| s.site = None);
        let (starts, length) = (&site.starts[..=site.count], site.length());
        self.concurrent.changing.assign_fork_safe(&site);
        // SAFETY: the trap handler consults this table, which is locked; the bytes written are the original code.
        unsafe { site::patch_live(site.entry, starts, &site.now[..length], &site.before[..length]) };
        self.concurrent.retired.add(&site);
        self.concurrent.sites[own].assign_fork_safe(&NO_SITE);
        self.concurrent.changing.assign_fork_safe(&NO_SITE);
    }

    /// Removes all sites. The process must have no other thread.
    pub(super) fn clear(&mut self) {
        let ConcurrentSites { sites, changing, .. } = &mut self.concurrent;
        for site in sites.iter_mut().chain([changing]).filter(|site| site.entry != 0) {
            site.undo();
            *site = NO_SITE;
        }
        self.breakpoints.iter_mut().for_each(|s| s.site = None);
        self.concurrent.retired.forget();
    }

    /// Generates out-of-line code for `site` and installs it in place of the `joined` sites.
    fn rebuild(&mut self, mut site: Site, into: usize, joined: &[bool; MAX_STUBS], new: Option<usize>) -> Option<()> {
        let (mut asks, mut owners, mut count, mut jumps) = ([NO_ASK; MAX_STUBS], [0; MAX_STUBS], 0, true);
        for (index, breakpoint) in self.breakpoints.iter().enumerate() {
            let own = new == Some(index);
            if own || breakpoint.owner != 0 && breakpoint.site.is_some_and(|site| joined[site]) {
                let instruction = site.instruction_at(breakpoint.pc)?;
                (asks[count], owners[count]) =
                    (ThreadTest { instruction, thread: breakpoint.thread, stub: breakpoint.stub }, index);
                count += 1;
                jumps &= breakpoint.window >= JUMP_BYTES;
            }
        }
        let asks = asks.get(..count).filter(|asks| asks.len() <= site::MAX_THREAD_TESTS)?;
        let starts = site.starts;
        let own = &starts[..site.count];
        let inner = own.iter().filter(|&&at| usize::from(at) < JUMP_BYTES).count();
        let base = if jumps { self.find_base(site.entry, &own[..inner]) } else { None };
        jumps = base.is_some();
        site.base = match base {
            Some(base) => base,
            None => self.find_base(site.entry, &[])?,
        };
        site.gates = site::entries(site.base, site.count, asks);
        self.write(&site, asks)?;
        let (mut trapped, mut traps) = ([0; MAX_STUBS], 0);
        for ask in asks.iter().filter(|ask| !jumps || usize::from(own[ask.instruction]) >= JUMP_BYTES) {
            (trapped[traps], traps) = (own[ask.instruction], traps + 1);
        }
        let length = site.length();
        site.now = site::patched_bytes(site.entry, base, &trapped[..traps], &site.before[..length]);
        self.install_site(&site, joined, into)?;
        for (number, &owner) in owners[..count].iter().enumerate() {
            let breakpoint = &mut self.breakpoints[owner];
            breakpoint.site = Some(into);
            breakpoint.back = site::after_test(&site.gates, asks, number);
            // SAFETY: the stub belongs to a breakpoint without leading code.
            unsafe { site::set_stub_exit(breakpoint.stub, breakpoint.back) };
        }
        Some(())
    }

    /// Writes the site's out-of-line code.
    fn write(&self, site: &Site, asks: &[ThreadTest]) -> Option<()> {
        let (mut pcs, mut targets) = ([0; INSTRUCTIONS], [0; INSTRUCTIONS]);
        for index in 0..site.count {
            pcs[index] = site.entry + usize::from(site.starts[index]);
            targets[index] = site::copy_of(site.gates[index], asks, index);
        }
        let copies = self.ask_copies(&pcs[..site.count], &targets[..site.count])?;
        let mut code = [&[][..]; INSTRUCTIONS];
        for (index, code) in code.iter_mut().enumerate() {
            *code = &copies.bytes[index][..copies.lengths[index]];
        }
        // SAFETY: `base` comes from `find_base`, and no thread runs there yet.
        unsafe { site::write_site(site.base, &code[..site.count], asks, site.code().end) };
        Some(())
    }

    /// Patches the program's code to enter `site`, and retires the `joined` sites.
    fn install_site(&mut self, site: &Site, joined: &[bool; MAX_STUBS], into: usize) -> Option<()> {
        let mut from = site.before;
        for other in (0..MAX_STUBS).filter(|&other| joined[other]) {
            let other = self.concurrent.sites[other];
            let at = other.entry - site.entry;
            from[at..at + other.length()].copy_from_slice(&other.now[..other.length()]);
        }
        let (starts, length) = (&site.starts[..=site.count], site.length());
        self.concurrent.changing.assign_fork_safe(site);
        // SAFETY: the trap handler consults this table, which is locked, and finds every instruction start in it.
        let changed = unsafe { site::patch_live(site.entry, starts, &from[..length], &site.now[..length]) };
        if !changed {
            // SAFETY: as above. Bytes that could not be changed can't be changed back either.
            unsafe { site::patch_live(site.entry, starts, &site.now[..length], &from[..length]) };
            self.concurrent.changing.assign_fork_safe(&NO_SITE);
            return None;
        }
        for other in (0..MAX_STUBS).filter(|&other| joined[other]) {
            self.concurrent.retired.add(&self.concurrent.sites[other]);
            self.concurrent.sites[other].assign_fork_safe(&NO_SITE);
        }
        self.concurrent.sites[into].assign_fork_safe(site);
        self.concurrent.changing.assign_fork_safe(&NO_SITE);
        Some(())
    }

    fn find_base(&mut self, entry: usize, starts: &[u8]) -> Option<usize> {
        let ConcurrentSites { sites, retired, .. } = &mut self.concurrent;
        if !retired.sweep() {
            return None;
        }
        let overlaps = |base: usize, code: &Range<usize>| code.start < base + site::SITE_BYTES && base < code.end;
        site::find_base(entry, starts, &mut |code| {
            let used = sites.iter().any(|site| site.entry != 0 && overlaps(site.base, &code));
            used || retired.bases().any(|base| overlaps(base, &code))
        })
    }
}
