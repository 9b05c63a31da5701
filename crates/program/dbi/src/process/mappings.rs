//! Intercepts the system calls that change mappings, in whole-process translation.
//!
//! If a call affects executable or shared memory, the translator makes the call itself, because the new layout depends
//! on the result. While the call is in progress, code in its range counts as writable, since another thread may be
//! running there.
//!
//! An `mprotect` whose range extends past the end of the address space has no effect in the kernel.
//! `relive_patch::breakpoint` uses it to announce that it has changed the first page's code through `/proc/self/mem`,
//! which the translator could not otherwise detect.

use crate::engine::Engine;
use crate::host::Host;
use crate::layout::{Layout, Rights};
use crate::spill_area::Area;
use crate::tool::Tool;
use core::ops::Range;
use relive_sys::linux::constants::{self, IPC_STAT, PAGE_U64, neg_errno};
use relive_sys::linux::maps;
use relive_sys::linux::syscall::number::{FSTAT, MMAP, MPROTECT, MREMAP, PERSONALITY, PKEY_MPROTECT, SHMAT, SHMCTL};
use relive_sys::linux::syscall::syscall6;

/// `personality` flag: all readable memory is executable.
const READ_IMPLIES_EXEC: isize = 0x40_0000;

const PROT_WRITE: u64 = constants::PROT_WRITE as u64;
const PROT_EXEC: u64 = constants::PROT_EXEC as u64;
const PROT_GROWSDOWN: u64 = 0x100_0000;
/// How far a stack is assumed to grow.
const STACK_GROWTH_BYTES: u64 = 8 << 20;

const MAP_TYPE: u64 = constants::MAP_TYPE as u64;
const MAP_PRIVATE: u64 = constants::MAP_PRIVATE as u64;
const MAP_FIXED: u64 = constants::MAP_FIXED as u64;
const MAP_ANONYMOUS: u64 = constants::MAP_ANONYMOUS as u64;
const MREMAP_FIXED: u64 = constants::MREMAP_FIXED as u64;
const MREMAP_DONTUNMAP: u64 = constants::MREMAP_DONTUNMAP as u64;
const SHM_EXEC: u64 = constants::SHM_EXEC as u64;
const SHM_REMAP: u64 = constants::SHM_REMAP as u64;
/// Word index of `shm_segsz` in `struct shmid64_ds`, and an upper bound on that struct's size in words.
const SHM_SEGSZ_WORD: usize = 6;
const SHMID_DS_WORDS: usize = 16;
/// Word index of `st_nlink` in `struct stat`, and that struct's size in words.
const STAT_NLINK_WORD: usize = 2;
const STAT_WORDS: usize = 18;
const EINVAL: i64 = neg_errno::EINVAL as i64;

/// A system call that changes mappings.
struct MappingCall {
    number: usize,
    arguments: [u64; 6],
    /// The ranges whose existing mappings the call may change.
    changes: [Range<u64>; 2],
}

fn pages(start: u64, bytes: u64) -> Range<u64> {
    let end = start.saturating_add(bytes).checked_next_multiple_of(PAGE_U64).unwrap_or(u64::MAX);
    start..end.max(start)
}

impl MappingCall {
    fn of(number: usize, arguments: [u64; 6]) -> Self {
        let [first, bytes, third, flags, fifth, _] = arguments;
        let given = pages(first, bytes);
        let changes = match number {
            // The kernel rejects this call. It announces that the page's code was changed through `/proc/self/mem`.
            MPROTECT if first.checked_add(bytes).is_none_or(|end| end == 0) => [pages(first, PAGE_U64), 0..0],
            MMAP if flags & MAP_FIXED == 0 => [0..0, 0..0],
            MPROTECT | PKEY_MPROTECT if third & PROT_GROWSDOWN != 0 => {
                [first.saturating_sub(STACK_GROWTH_BYTES)..given.end, 0..0]
            }
            MREMAP if flags & MREMAP_FIXED != 0 => [given, pages(fifth, third)],
            SHMAT if third & SHM_REMAP != 0 => [pages(bytes, segment_bytes(first)), 0..0],
            SHMAT => [0..0, 0..0],
            _ => [given, 0..0],
        };
        Self { number, arguments, changes }
    }

    /// Whether the call creates executable or shared memory, at whatever address.
    fn maps(&self) -> bool {
        let [_, _, rights, flags, ..] = self.arguments;
        match self.number {
            MMAP => rights & PROT_EXEC != 0 || flags & MAP_TYPE != MAP_PRIVATE,
            MPROTECT | PKEY_MPROTECT => rights & PROT_EXEC != 0,
            SHMAT => true,
            _ => false,
        }
    }

    /// Updates `layout` with the effect of the call.
    fn update_layout(&self, layout: &mut Layout, result: i64, before: (Rights, bool)) {
        let [_, bytes, third, flags, file, _] = self.arguments;
        let (given, [changed, _]) = (pages(self.arguments[0], bytes), &self.changes);
        let (execute, write) = (third & PROT_EXEC != 0, third & PROT_WRITE != 0);
        let failed = (-4095..0).contains(&result);
        layout.has_keys |= self.number == PKEY_MPROTECT;
        match self.number {
            MPROTECT | PKEY_MPROTECT if !failed => layout.protect(changed, Rights::new(execute, write, false)),
            // The call may have failed after changing part of the range.
            MPROTECT | PKEY_MPROTECT if result != EINVAL => layout.protect(changed, Rights::UNKNOWN),
            _ if failed => {}
            MMAP => {
                let anonymous = flags & MAP_ANONYMOUS != 0;
                let shared = flags & MAP_TYPE != MAP_PRIVATE || execute && !anonymous && is_unlinked(file);
                layout.map(&pages(result as u64, bytes), Rights::new(execute, write, !anonymous), shared);
            }
            MREMAP => {
                if flags & MREMAP_DONTUNMAP == 0 && bytes != 0 {
                    layout.map(&given, Rights::NONE, false);
                }
                let rights = if before.0 == Rights::NONE { Rights::NONE } else { Rights::UNKNOWN };
                layout.map(&pages(result as u64, third), rights, before.1);
            }
            SHMAT => {
                let rights = Rights::new(third & SHM_EXEC != 0, true, false);
                layout.map(&pages(result as u64, segment_bytes(self.arguments[0])), rights, true);
            }
            _ => layout.map(&given, Rights::NONE, false),
        }
    }
}

/// Whether the file has no links, like a memfd. Such a file usually exists in order to be mapped more than once.
fn is_unlinked(file: u64) -> bool {
    let mut words = [0u64; STAT_WORDS];
    // SAFETY: the kernel writes a `struct stat`.
    let known = unsafe { syscall6(FSTAT, file as usize, words.as_mut_ptr().addr(), 0, 0, 0, 0) == 0 };
    known && words[STAT_NLINK_WORD] == 0
}

fn segment_bytes(number: u64) -> u64 {
    let mut words = [0u64; SHMID_DS_WORDS];
    // SAFETY: the kernel writes a `struct shmid64_ds`, which is smaller.
    let known = unsafe { syscall6(SHMCTL, number as usize, IPC_STAT, words.as_mut_ptr().addr(), 0, 0, 0) >= 0 };
    if known { words[SHM_SEGSZ_WORD] } else { 0 }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Reads the existing mappings from `/proc`. If that fails, code is assumed to change only through system calls.
    pub(super) fn load_mappings(&self) {
        let mut cache = self.cache.lock();
        let layout = &mut cache.layout;
        // SAFETY: this argument only queries the personality.
        let personality = unsafe { syscall6(PERSONALITY, 0xFFFF_FFFF, 0, 0, 0, 0, 0) };
        let known = maps::each_with_rights(|range, rights, name| {
            let (mut range, mut right) = (range.start as u64..range.end as u64, rights.iter());
            let [write, execute, shared] = [1, 0, 0].map(|skip| right.nth(skip).copied());
            let (write, execute) = (write == Some(b'w'), execute == Some(b'x'));
            if name == b"[stack]" {
                range.start = range.start.saturating_sub(STACK_GROWTH_BYTES);
            }
            let deleted = execute && name.ends_with(b" (deleted)");
            layout.map(&range, Rights::new(execute, write, !name.is_empty()), deleted || shared == Some(b's'));
        });
        layout.known = known && personality & READ_IMPLIES_EXEC == 0;
        if layout.has_writable_code() {
            self.process.protection.note_writable_code();
        }
    }

    /// Whether the memory at `address` is executable.
    pub(super) fn may_run(&self, address: u64) -> bool {
        self.cache.lock().layout.code_kind(address).is_some()
    }

    /// Opens the protected pages whose mapping the host is about to change.
    pub(super) fn open_remapped(&self, number: usize, area: &Area) {
        let call = MappingCall::of(number, [0, 1, 2, 3, 4, 5].map(|index| area.argument(index)));
        call.changes.iter().filter(|range| !range.is_empty()).for_each(|range| _ = self.open_pages(range));
    }

    /// Like [`Self::change_mapping`], for a call that the host has made while no other thread ran.
    pub(super) fn note_mapping(&self, number: usize, arguments: [u64; 6], result: i64) {
        let call = MappingCall::of(number, arguments);
        let mut cache = self.cache.lock();
        for range in &call.changes {
            cache.flush(range);
            self.host.remaps(range);
        }
        if call.maps() || call.changes.iter().any(|range| cache.layout.concerns(range)) {
            let before = cache.layout.mapped(arguments[0]);
            call.update_layout(&mut cache.layout, result, before);
        }
        if call.maps() && arguments[2] & (PROT_WRITE | PROT_EXEC) == PROT_WRITE | PROT_EXEC {
            self.process.protection.note_writable_code();
        }
    }

    /// Flushes the affected code. If the call involves executable or shared memory, also makes the call and returns its
    /// result.
    pub(super) fn change_mapping(&self, number: usize, area: &Area) -> Option<i64> {
        let call = MappingCall::of(number, [0, 1, 2, 3, 4, 5].map(|index| area.argument(index)));
        let (slots, before) = {
            let mut cache = self.cache.lock();
            for range in &call.changes {
                cache.open(range);
                cache.flush(range);
                self.host.remaps(range);
            }
            if !call.maps() && !call.changes.iter().any(|range| cache.layout.concerns(range)) {
                return None;
            }
            let before = cache.layout.mapped(call.arguments[0]);
            (call.changes.each_ref().map(|range| cache.layout.begin_change(range)), before)
        };
        let [first, second, third, fourth, fifth, sixth] = call.arguments.map(|argument| argument as usize);
        // SAFETY: this is the call that the program asked for.
        let result = unsafe { syscall6(number, first, second, third, fourth, fifth, sixth) } as i64;
        let mut cache = self.cache.lock();
        call.update_layout(&mut cache.layout, result, before);
        if call.maps() && call.arguments[2] & PROT_WRITE != 0 && call.arguments[2] & PROT_EXEC != 0 {
            self.process.protection.note_writable_code();
        }
        for slot in slots {
            cache.layout.end_change(slot);
        }
        Some(result)
    }
}
