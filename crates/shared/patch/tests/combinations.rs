//! Applies the patchers in every order to generated functions, and compares the results with those of the original.
//!
//! `guests/code/sequences.h` generates the functions. The test has a process of its own because it handles `SIGILL`.

use relive_patch::allocator::{Wrapped, wrap};
use relive_patch::analysis::functions::{CodeAnalysis, File, Found, each_function_start};
use relive_patch::atomics::{self, Hooks, Site, Traps, hops};
use relive_patch::nondet::{self, NondetResult, PatchedSites, ScanCache, jumps};
use relive_patch::rewrite::saved_regs::SavedRegisters;
use relive_patch::syscalls::{self, Answer, Handlers, Sites};
use relive_sys::linux::constants::{MAP_PRIVATE, PROT_EXEC, PROT_READ, SIGILL};
use relive_sys::linux::signal::{self, Context, Info};
use relive_sys::linux::syscall;
use std::cell::Cell;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::process::Command;

const GENERATOR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../guests/code/sequences.h");

type Sequence = extern "C" fn(*mut [u32; 4], u32) -> u32;
/// Applies one kind of patch, and returns how many jumps it has made.
type Patcher = fn(&mut Library<'_>) -> usize;

const PATCHERS: [Patcher; 4] = [patch_atomics, upgrade_traps, patch_syscalls, wrap_functions];

thread_local! {
    /// Where [`wrapper`] finds the function that it replaces.
    static ORIGINAL: Cell<usize> = const { Cell::new(0) };
}

/// A mapping of the whole library, as code.
struct Library<'a> {
    file: &'a File,
    range: Range<usize>,
    /// The address of each function, and that of its original if it is wrapped.
    functions: Vec<[usize; 2]>,
}

impl<'a> Library<'a> {
    fn map(file: &'a File) -> Self {
        let (bytes, descriptor) = (file.bytes(), file.descriptor() as i32);
        let start = syscall::mmap_with(PROT_READ | PROT_EXEC, bytes.len(), MAP_PRIVATE as u32, descriptor, 0);
        let start = usize::try_from(start).unwrap();
        let mut functions = Vec::new();
        each_function_start(bytes, |offset| functions.push([start + offset, 0]));
        Self { file, range: start..start + bytes.len(), functions }
    }

    fn results(&self) -> Vec<(u32, [u32; 4])> {
        let run = |&[function, original]: &[usize; 2]| {
            ORIGINAL.set(original);
            let mut words = [11, 22, 33, 44];
            // SAFETY: the generator makes functions of this type.
            let function = unsafe { std::mem::transmute::<usize, Sequence>(function) };
            (function(&raw mut words, 0x9E37_79B9), words)
        };
        self.functions.iter().map(run).collect()
    }
}

fn traps() -> &'static PatchedSites {
    PatchedSites::own().unwrap()
}

unsafe extern "C" fn on_trap(_: i32, _: *mut Info, context: *mut Context) -> usize {
    // SAFETY: the kernel passes a valid context.
    let context = unsafe { &mut *context };
    if let Some(stub) = atomics::stub_for_trap(context.pc()) {
        context.set_pc(stub);
    } else if let Some((insn, _)) = traps().at(context.pc()) {
        insn.emulate(context, NondetResult::default(), &[]);
    } else {
        signal::restore_default_action(SIGILL);
    }
    0
}

unsafe extern "C" fn ignore(_: *mut SavedRegisters) {}

unsafe extern "C" fn on_call(_: usize, _: *const [usize; 6], _: *const usize) -> Answer {
    Answer::done(1)
}

extern "C" fn wrapper(words: *mut [u32; 4], value: u32) -> u32 {
    // SAFETY: `wrap` returned this address for a function of this type.
    unsafe { std::mem::transmute::<usize, Sequence>(ORIGINAL.get())(words, value) }
}

fn patch_atomics(library: &mut Library<'_>) -> usize {
    let (code, start) = (library.file.bytes(), library.range.start);
    let known = &mut CodeAnalysis::of(library.file);
    let mut sites: Vec<Site> = Vec::new();
    atomics::find(code, 0, known, |site| sites.push(site));
    atomics::join(&mut sites);
    let kept = atomics::drop_unsafe_windows(code, &mut sites, |at| known.with_opcode(at) == Found::Nothing);
    sites.truncate(kept);
    hops::separate_unreached(code, &mut sites);
    // SAFETY: the mapping is private, and no thread runs it.
    let counts = unsafe { atomics::patch_sites(start, code, &sites, Traps::IfNeeded, Hooks::Full([ignore; 2])) };
    for &site in sites.iter().filter(|site| site.window[1] == 0) {
        // Several sites get the same padding, so the record has to refuse all but the first.
        if let Some(padding) = hops::padding_near(code, 0, known, site, |_| true) {
            // SAFETY: as above.
            unsafe { hops::replace_trap(start + site.offset as usize, start + padding) };
        }
    }
    counts.jumps
}

fn upgrade_traps(library: &mut Library<'_>) -> usize {
    // SAFETY: the mapping is private, no thread runs it, and it has its traps.
    unsafe { jumps::upgrade_traps(traps(), &library.range, library.file, 0, &ScanCache::NONE, ignore) }
}

fn patch_syscalls(library: &mut Library<'_>) -> usize {
    let mut known = CodeAnalysis::of(library.file);
    // A cached scan knows nothing of the other patches either.
    let sites = Sites::find(library.file.bytes(), |_, at| known.with_opcode(at));
    let handlers = Handlers { cancellable: on_call, ordinary: on_call };
    // SAFETY: no thread runs the mapping.
    unsafe { syscalls::redirect(library.range.start, library.range.end, handlers, |_| sites) }
}

fn wrap_functions(library: &mut Library<'_>) -> usize {
    for [function, original] in library.functions.iter_mut().step_by(16) {
        // SAFETY: no thread runs the mapping, and each function begins with an instruction that has room for a jump.
        let wrapped = unsafe { wrap(&[Wrapped { function: *function, wrapper: wrapper as *const () as usize }]) };
        *original = wrapped.map_or(0, |[original]| original);
    }
    library.functions.iter().filter(|[_, original]| *original != 0).count()
}

fn generate(seed: usize) -> std::fs::File {
    let path = format!("{}/sequences-{}-{seed}.so", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let flags = ["-shared", "-nostdlib", &format!("-DSEED={seed}"), "-o", &path, "-x", "c", GENERATOR];
    assert!(Command::new("gcc").args(flags).status().unwrap().success());
    let file = std::fs::File::open(&path).unwrap();
    std::fs::remove_file(path).unwrap();
    file
}

/// The permutation of the patchers that has this number.
fn order(mut number: usize) -> Vec<usize> {
    let mut left: Vec<usize> = (0..PATCHERS.len()).collect();
    let mut take = |count: usize| {
        let index = number % count;
        number /= count;
        left.remove(index)
    };
    (1..=PATCHERS.len()).rev().map(&mut take).collect()
}

#[test]
fn patches_in_any_order_keep_the_results() {
    assert!(nondet::install(SIGILL, 0, on_trap));
    for seed in 0..(1..=PATCHERS.len()).product() {
        let opened = generate(seed);
        let file = File::open(opened.as_raw_fd() as u32);
        let mut library = Library::map(&file);
        let expected = library.results();
        // SAFETY: the mapping is private, and no thread runs it.
        unsafe { nondet::patch(traps(), &library.range, &file, 0, &ScanCache::NONE) };
        traps().mark_taken(&library.range);
        for patcher in order(seed) {
            assert!(PATCHERS[patcher](&mut library) > 0, "seed {seed}: patcher {patcher} has found no room");
        }
        assert!(library.results() == expected, "seed {seed}, order {:?}", order(seed));
        traps().forget(&library.range);
        jumps::forget(&library.range);
    }
}
