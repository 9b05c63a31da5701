//! The mappings and modules of the replayed process at one moment.

use iced_x86::Register;
use relive_checkpoints::allocator::{Allocator, symbols};
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_debuginfo::frames::is_system_module;
use relive_debuginfo::locate::Unwinder;
use relive_debuginfo::names::{Frame, base_name};
use relive_debuginfo::stacks::RawModule;
use relive_languages::Language;
use relive_processes::maps::Mapping;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::history::{HEAP_FUNCTIONS, HeapFunction};
use std::ops::Range;

pub(crate) struct Layout {
    mappings: Vec<Mapping>,
    /// The mappings of code from files.
    pub(crate) code: Vec<RawModule>,
    pub(crate) unwinder: Unwinder,
    language: Option<Language>,
    /// The addresses of [`HEAP_FUNCTIONS`], if the process has the allocator of glibc or musl.
    pub(crate) heap_functions: Option<[u64; HEAP_FUNCTIONS.len()]>,
    /// The code of libc, if the replay steps through its allocator, as at the syscall level.
    stepped_libc: Vec<Range<u64>>,
    /// Its blocks have glibc's headers. Those of relive's own heap have none.
    pub(crate) has_heap_headers: bool,
    has_heap_in_modules: bool,
}

impl Layout {
    pub(crate) fn new(replayer: &Replayer, mappings: Vec<Mapping>) -> Self {
        let code = relive_analyses::logical::code_of(replayer, &mappings);
        let language = Language::of_modules(&code).map(|(language, _)| language);
        let manifest = &replayer.recording().manifest;
        let unwinder = Unwinder::new(code.clone());
        let allocator = Allocator::find(code.iter().filter_map(|mapping| unwinder.module(mapping.start)));
        let quirks = manifest.quirks();
        let uses_own_heap = quirks.uses_own_heap || quirks.gives_ranks_own_heap && manifest.mpi.is_some();
        let has_heap_headers = !uses_own_heap && allocator.is_none_or(|it| it.is_of_glibc);
        let has_heap_in_modules = allocator.is_some_and(|it| it.uses_modules());
        let heap_functions = allocator.map(|it| it.functions);
        let mut layout = Self {
            mappings,
            language,
            unwinder,
            code,
            heap_functions,
            stepped_libc: Vec::new(),
            has_heap_headers,
            has_heap_in_modules,
        };
        if replayer.recording().first_at_syscall_level().is_some() {
            layout.stepped_libc = layout.find_libc().unwrap_or_default();
        }
        layout
    }

    pub(crate) fn language(&self) -> Option<Language> {
        self.language
    }

    pub(crate) fn is_go(&self) -> bool {
        self.language == Some(Language::Go)
    }

    /// The name of the Go function around `address`.
    pub(crate) fn go_function(&self, address: u64) -> Option<&str> {
        if !self.is_go() {
            return None;
        }
        let bias = self.unwinder.module(address)?.bias;
        Some(self.unwinder.go_tables(address)?.function_around(address.wrapping_sub(bias))?.0)
    }

    pub(crate) fn is_in_libm(&self, address: u64) -> bool {
        let name = self.unwinder.module(address).map(|it| base_name(it.path()));
        name.is_some_and(|name| name.starts_with("libm.so") || name.starts_with("libm-"))
    }

    /// The usual name of the function of libm that begins at `address`. Its aliases are longer.
    pub(crate) fn name_in_libm(&self, address: u64) -> Option<String> {
        let names = self.functions(address, |_| true).into_iter().filter(|it| it.1 == address);
        names.map(|it| it.0).min_by_key(String::len)
    }

    /// Whether `address` is in the C library or in Go's runtime, whose arithmetic and tests mean nothing to the user.
    pub(crate) fn is_in_library(&self, address: u64) -> bool {
        let module = self.unwinder.module(address).map(|it| it.path().to_owned());
        let is_of_go =
            |name: &str| ["runtime.", "runtime/", "internal/", "sync."].iter().any(|it| name.starts_with(it));
        is_system_module(&Frame { module, ..Frame::default() }) || self.go_function(address).is_some_and(is_of_go)
    }

    /// Whether one logical thread has made both steps. Go's code has its goroutine in r14.
    pub(crate) fn is_same_thread(&self, one: &Step, other: &Step) -> bool {
        if self.is_go() { one.get(Register::R14) == other.get(Register::R14) } else { one.thread == other.thread }
    }

    fn find_libc(&self) -> Option<Vec<Range<u64>>> {
        let malloc = self.heap_functions?[1];
        // A linker places a static libc last, and `__libc_start_main` first in it. Only its cold code stands before.
        let start = self.functions(malloc, |name| name == "__libc_start_main").first()?.1;
        let code = self.mapping(malloc)?.range.clone();
        if self.is_in_library(malloc) {
            return Some(vec![code]);
        }
        let cold = self.functions(malloc, |name| name == "abort" || name.starts_with("__libc_message"));
        let cold = cold.into_iter().filter_map(|(_, address)| self.function(address));
        Some(cold.chain(std::iter::once(start..code.end)).collect())
    }

    pub(crate) fn is_in_stepped_libc(&self, address: u64) -> bool {
        self.stepped_libc.iter().any(|code| code.contains(&address))
    }

    pub(crate) fn is_in_loader(&self, address: u64) -> bool {
        self.unwinder.module(address).is_some_and(|it| base_name(it.path()).starts_with("ld-linux"))
    }

    /// The mangled names and the addresses of the wanted symbols in the module around `address`.
    pub(crate) fn functions(&self, address: u64, is_wanted: impl Fn(&str) -> bool) -> Vec<(String, u64)> {
        self.unwinder.module(address).map_or_default(|module| symbols(module, is_wanted))
    }

    /// The code of the function around `address`, by its call frame information.
    pub(crate) fn function(&self, address: u64) -> Option<Range<u64>> {
        self.unwinder.functions(address).into_iter().find(|range| range.contains(&address))
    }

    /// The function of the allocator that begins at `address`, perhaps after an `endbr64`.
    pub(crate) fn heap_function(&self, address: u64) -> Option<HeapFunction> {
        let index =
            self.heap_functions?.iter().position(|&start| start != 0 && (address == start || address == start + 4))?;
        Some(HEAP_FUNCTIONS[index].0)
    }

    /// The new block, if `call` enters the allocator and that returns the address `result`.
    pub(crate) fn allocated_block(&self, call: &Step, result: u64) -> Option<Slot> {
        let size = match self.heap_function(call.at.ip)? {
            HeapFunction::Malloc => call.get(Register::RDI),
            HeapFunction::Calloc => call.get(Register::RDI).saturating_mul(call.get(Register::RSI)),
            HeapFunction::Realloc | HeapFunction::Aligned => call.get(Register::RSI),
            HeapFunction::Free | HeapFunction::PosixMemalign => return None,
        };
        (result != 0).then(|| Slot::memory(result, size))
    }

    pub(crate) fn mapping(&self, address: u64) -> Option<&Mapping> {
        let index = self.mappings.partition_point(|mapping| mapping.range.end <= address);
        self.mappings.get(index).filter(|mapping| mapping.range.contains(&address))
    }

    /// The writable mappings without a file.
    pub(crate) fn anonymous(&self) -> Vec<Range<u64>> {
        self.mappings.iter().filter(|it| it.is_writable() && !it.is_file()).map(|it| it.range.clone()).collect()
    }

    pub(crate) fn is_readable(&self, address: u64) -> bool {
        self.mapping(address).is_some_and(Mapping::is_readable)
    }

    /// The first address of `slot` at which a read or a write faults.
    pub(crate) fn first_fault(&self, slot: Slot, writes: bool) -> Option<u64> {
        let mut address = slot.start;
        loop {
            match self.mapping(address).filter(|it| if writes { it.is_writable() } else { it.is_readable() }) {
                Some(mapping) if mapping.range.end >= slot.range().end => return None,
                Some(mapping) => address = mapping.range.end,
                None => return Some(address),
            }
        }
    }

    /// Whether `address` is in a read-only part of a module.
    pub(crate) fn is_constant(&self, address: u64) -> bool {
        self.unwinder.module(address).is_some() && self.mapping(address).is_some_and(|it| !it.is_writable())
    }

    /// Whether `address` is in a live frame of the thread of `step`.
    pub(crate) fn is_on_stack(&self, step: &Step, address: u64) -> bool {
        const RED_ZONE: u64 = 128;
        /// Assumed for a stack that has been unmapped since.
        const STACK_BYTES: u64 = 1 << 20;
        /// The stack of a goroutine lies in the heap, so only its innermost frame and the arguments above that count.
        const GO_ARGUMENT_BYTES: u64 = 256;
        let top = step.get(Register::RSP);
        if self.is_go() {
            let frame = step.get(Register::RBP).clamp(top, top.saturating_add(STACK_BYTES));
            return (top..frame.saturating_add(GO_ARGUMENT_BYTES)).contains(&address);
        }
        let end = self.mapping(top).map_or(top.saturating_add(STACK_BYTES), |mapping| mapping.range.end);
        // A thread's stack ends below its thread pointer, and may have merged with the next mapping.
        let end = if step.fs_base > top { end.min(step.fs_base) } else { end };
        (top.saturating_sub(RED_ZONE)..end).contains(&address)
    }

    pub(crate) fn may_be_heap(&self, step: &Step, address: u64) -> bool {
        self.heap_functions.is_some() && !self.is_on_stack(step, address) && !self.is_static_data(address)
    }

    /// Whether `address` is in a module, and so in no heap block.
    pub(crate) fn is_static_data(&self, address: u64) -> bool {
        !self.has_heap_in_modules && self.unwinder.module(address).is_some()
    }
}
