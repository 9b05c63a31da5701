//! The instructions before which a thread enters the detector: the entry points of OpenMP's runtime, of libatomic and
//! of other allocators, annotations, and `pthread_mutex_destroy`.
//!
//! Functions are found in a file's symbol tables when the first of its code is translated. Return addresses and the
//! functions that the runtime calls back are known only at run time. They are hooked then, which discards their
//! translations.
//!
//! The table's lock is taken only under the translator's lock or the detector's entry lock, so it is free at a fork.

use super::annotations::{self, Annotation};
use super::openmp::{self, Function};
use crate::{access_tool, allocators, atomics};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use relive_dbi::Context;
use relive_patch::analysis::functions::{File, each_function, each_function_start};
pub(super) use relive_rt::gate::allocators::word_at;
use relive_rt::state::level::is_syscall_level;
use relive_sys::image::real_symbol::next_default_symbol;
use relive_sys::interpose::wrappers;
use relive_sys::linux::signal::is_own_code;
use relive_sys::linux::{maps, syscall};
use relive_sys::sync::lock::Lock;

/// What a hooked function is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Entry {
    OpenMp(Function),
    Annotation(Annotation),
    DestroyMutex,
    Libatomic,
    Allocator(allocators::Function),
}

/// A thread's registers at a hook, named for the entry of a function.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) ip: u64,
    /// The stack pointer.
    pub(super) stack: u64,
    pub(super) arguments: [u64; 6],
    /// The value of rax.
    pub(super) result: u64,
}

impl Call {
    pub(super) fn new(context: &Context) -> Self {
        let [rax, rcx, rdx, _, rsp, _, rsi, rdi, r8, r9, ..] = context.general;
        Self { ip: context.ip, stack: rsp, arguments: [rdi, rsi, rdx, rcx, r8, r9], result: rax }
    }

    pub(super) fn return_address(&self) -> u64 {
        self.stack_word(0)
    }

    /// The argument with this index among those that do not fit in registers.
    pub(super) fn on_stack(&self, index: usize) -> u64 {
        self.stack_word(index + 1)
    }

    fn stack_word(&self, index: usize) -> u64 {
        // SAFETY: this is the calling thread's own stack, just above its pointer, where a call has stored these words.
        unsafe { (self.stack as *const u64).add(index).read_unaligned() }
    }
}

struct Table {
    /// The mappings whose files have been searched.
    searched: Vec<Range<u64>>,
    entries: BTreeMap<u64, Entry>,
    /// The addresses that are hooked on request.
    requested: BTreeSet<u64>,
    /// Those of them that no longer have a translation without the hook.
    ready: BTreeSet<u64>,
}

static TABLE: Lock<Table> = Lock::new(Table {
    searched: Vec::new(),
    entries: BTreeMap::new(),
    requested: BTreeSet::new(),
    ready: BTreeSet::new(),
});

impl Table {
    /// Finds the hooked functions in `mapping`, which holds code from a file.
    fn search(&mut self, mapping: &Range<u64>) {
        self.searched.push(mapping.clone());
        let is_openmp = access_tool::is_of_openmp(mapping.start);
        if is_openmp && !openmp::follows_constructs() {
            return;
        }
        let prefixes = if is_openmp { openmp::PREFIXES } else { annotations::PREFIXES };
        maps::each_file_of_code(|range, first, path| {
            let overlaps = (range.start as u64) < mapping.end && mapping.start < range.end as u64;
            let Some(Ok(descriptor)) = overlaps.then(|| u32::try_from(syscall::open(path, syscall::O_RDONLY))) else {
                return;
            };
            let file = File::open(descriptor);
            let place = |offset: usize| {
                Some(range.start.wrapping_add(offset.wrapping_sub(first))).filter(|address| range.contains(address))
            };
            // At the other levels the runtime intercepts libc's allocator.
            let of_libc: &[&[u8]] = if is_syscall_level() { &[b"malloc"] } else { &[] };
            let mut has_allocator = false;
            each_function(file.bytes(), &[prefixes, allocators::MARKERS, of_libc].concat(), |name, code| {
                has_allocator |= allocators::MARKERS.contains(&name) || of_libc.contains(&name);
                if let (Some(address), Ok(name)) = (place(code.start), str::from_utf8(name)) {
                    self.insert(address as u64, name);
                }
            });
            // A search for accesses to order needs those of the allocator too.
            if has_allocator && openmp::follows_constructs() {
                each_function(file.bytes(), allocators::PREFIXES, |name, code| {
                    let function = str::from_utf8(name).ok().and_then(allocators::Function::named);
                    self.entries
                        .extend(place(code.start).map(|address| address as u64).zip(function.map(Entry::Allocator)));
                });
            }
            // Its symbols name only the resolvers, which choose a function for the processor.
            if access_tool::is_of_libatomic(mapping.start) && atomics::get().is_some() {
                each_function_start(file.bytes(), |offset| {
                    self.entries.extend(place(offset).map(|address| (address as u64, Entry::Libatomic)));
                });
            }
            syscall::close(descriptor);
        });
    }

    /// Adds a function. Several names have one address if their code is the same.
    fn insert(&mut self, address: u64, name: &str) {
        let new = Function::named(name).map(Entry::OpenMp).or(Annotation::named(name).map(Entry::Annotation));
        let merged = match (self.entries.get(&address), new) {
            (_, None) | (Some(_), Some(Entry::OpenMp(Function::Other | Function::Unknown))) => return,
            (Some(Entry::Annotation(old)), Some(Entry::Annotation(new))) => Entry::Annotation(old.and(new)),
            (_, Some(new)) => new,
        };
        self.entries.insert(address, merged);
    }
}

/// Looks up the hooked functions of libc, once, before anything is translated.
pub(super) fn look_up() {
    TABLE.lock().entries.insert(next_default_symbol(c"pthread_mutex_destroy") as u64, Entry::DestroyMutex);
}

/// False for relive's own code, except for the wrappers that stand between an MPI rank and its OpenMP runtime.
pub(super) fn may_be_hooked(ip: u64) -> bool {
    !is_own_code(ip as usize) || wrappers::contains(ip as usize)
}

/// True if the instruction at `ip` is hooked. Called at translation time.
pub(crate) fn is_hooked(ip: u64) -> bool {
    if !may_be_hooked(ip) {
        return false;
    }
    let mut table = TABLE.lock();
    if !table.searched.iter().any(|mapping| mapping.contains(&ip))
        && let Some(mapping) = access_tool::mapping_to_search(ip)
    {
        table.search(&mapping);
    }
    table.requested.contains(&ip) || table.entries.contains_key(&ip)
}

/// The function that starts at `ip`.
pub(super) fn entry_at(ip: u64) -> Option<Entry> {
    TABLE.lock().entries.get(&ip).copied()
}

/// Forgets the hooks in a range, because something new was mapped there.
pub(super) fn forget(range: &Range<u64>) {
    let mut table = TABLE.lock();
    let count = table.searched.len();
    table.searched.retain(|mapping| mapping.end <= range.start || range.end <= mapping.start);
    if table.searched.len() < count {
        table.entries.retain(|address, _| !range.contains(address));
    }
}

/// Addresses that a thread has hooked, and whose translations it must discard before it continues.
#[derive(Debug, Default)]
pub(super) struct Requests {
    hooked: Vec<u64>,
    /// The only thread begins work whose parts are concurrent, so its code must be instrumented.
    pub(super) ends_single_threaded: bool,
}

impl Requests {
    pub(super) fn add(&mut self, ip: u64) {
        let mut table = TABLE.lock();
        if !table.ready.contains(&ip) {
            table.requested.insert(ip);
            self.hooked.push(ip);
        }
    }

    /// Discards the translations. The caller must be outside the detector, because a forking thread holds the
    /// translator's lock while it waits for those inside. `enter` enters the detector.
    pub(super) fn carry_out<Guard>(self, enter: impl FnOnce() -> Guard) {
        if !self.hooked.is_empty() {
            self.hooked.iter().for_each(|&ip| access_tool::retranslate(ip));
            let _entry = enter();
            TABLE.lock().ready.extend(self.hooked);
        }
    }
}
