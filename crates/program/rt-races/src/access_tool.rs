//! Connects the race detector to the translator and its access instrumentation (`relive-accesses`).

mod calls;
mod constants;
mod objects;
mod observed;
mod static_streams;

pub(crate) use objects::uses_object;
pub(crate) use observed::{
    has_openmp, is_of_cxx_runtime, is_of_libatomic, is_of_program, is_openmp_file, mapping_of_code, mapping_to_search,
};

use crate::host::ObservedProcess;
use crate::{AccessLog, Content, Touch, atomics};
use constants::Constants;
use core::mem::MaybeUninit;
use core::ops::Range;
use core::ptr::NonNull;
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, Ordering};
use relive_accesses::atomics::{AtomicAccess, Atomicity};
use relive_accesses::{
    Accesses, COUNTED, Kind, Later, LineMetadata, Segment, Sink, Tables, TrackedCall, TrackedFunction, WatchedAccess,
    remote,
};
use relive_dbi::{Context, Engine, Error, RemoteToolMemory};
use relive_happens_before::{Line, StickyRead, split_lines};
use relive_patch::atomics::original;
use relive_rt::environment::memory::is_runtime_mapping;
use relive_rt::state::level;
use relive_rt::syscall_level::functions;
use relive_rt::tools::dbi::{engine, map};
use relive_sys::image::address_map::STUB_AREA;
use relive_sys::linux::maps;
use relive_sys::linux::signal::is_own_code;
use relive_sys::sync::lock::Lock;
use relive_trace::races::word::not_translated;

pub(crate) type AccessEngine = Engine<ObservedProcess, Accesses<'static, Watcher>>;

static ENGINE: AtomicPtr<AccessEngine> = AtomicPtr::new(core::ptr::null_mut());
static TABLES: Tables = Tables::new();
static CONSTANTS: Lock<Constants> = Lock::new(Constants::NONE);

/// The number of lines passed to the detector at a time.
const BATCH_LINES: usize = 32;

/// Receives the instrumented accesses. Holds the watched lines, sorted, each with its byte mask.
pub(crate) struct Watcher(&'static [(u64, u64)]);

impl Watcher {
    fn watches(&self, range: &Range<u64>) -> bool {
        split_lines(range.clone()).any(|(line, bytes)| {
            let found = self.0.binary_search_by_key(&line, |&(line, _)| line);
            found.is_ok_and(|at| self.0[at].1 & bytes != 0)
        })
    }
}

impl Sink for Watcher {
    fn observes(&self, ip: u64) -> bool {
        !is_own_code(ip as usize) && observed::is_observed(ip)
    }

    fn observes_reads(&self, ip: u64) -> bool {
        observed::is_read(ip)
    }

    fn observes_jump(&self, ip: u64) -> bool {
        !observed::is_plt_stub(ip)
    }

    fn is_constant(&self, bytes: &Range<u64>) -> bool {
        CONSTANTS.lock().try_skip(bytes)
    }

    fn is_single_threaded(&self) -> bool {
        crate::is_uninstrumented()
    }

    fn line_metadata(&self) -> Option<LineMetadata> {
        crate::history_cells()
    }

    fn tracked_function(&self, ip: u64) -> Option<TrackedFunction> {
        calls::followed(ip)
    }

    fn may_return(&self, ip: u64) -> bool {
        calls::library().contains(&ip)
    }

    fn library(&self) -> Range<u64> {
        calls::library()
    }

    fn returned(&self, call: &TrackedCall, touch: &mut dyn FnMut(Range<u64>, Kind)) {
        calls::returned(call, touch);
    }

    fn abandoned(&self, _number: u32) {
        calls::left();
    }

    fn reads_argument(&self, ip: u64) -> bool {
        is_own_code(ip as usize) && uses_object(ip)
    }

    fn is_hooked(&self, ip: u64) -> bool {
        functions::is_hooked(ip) || crate::is_hooked(ip)
    }

    fn hook(&self, context: &Context) {
        if !functions::is_on() {
            return crate::hook(context);
        }
        // A hook that is no entry is a return, and a stack should name the call.
        let ip = context.ip - u64::from(crate::hooks::entry_at(context.ip).is_none());
        level::with_program_registers(Context { ip, ..*context }, || crate::hook(context));
        functions::hook(context);
    }

    fn variables(&self) -> Option<u64> {
        atomics::get().map(|atomics| atomics.bitmap)
    }

    fn atomicity(&self, ip: u64, kind: Kind) -> Atomicity {
        atomics::get().map_or(Atomicity::Never, |atomics| atomics.atomicity(ip, kind))
    }

    fn atomic(&self, access: &AtomicAccess) {
        crate::translator::atomic(access);
    }

    fn full(&self, segment: &mut Segment<'_, '_, '_, Self>) {
        crate::log_full(segment);
    }

    fn is_saturated(&self, ip: u64, range: &Range<u64>) -> bool {
        // The unwatched bytes of a watched line may be accessed heavily.
        !self.watches(range) || crate::is_saturated(ip, range)
    }

    fn wants_value(&self, ip: u64) -> bool {
        !crate::is_hot(ip)
    }

    fn watched(&self, context: &Context, access: &WatchedAccess) -> Later {
        let touch = match access.kind {
            Kind::Read => Touch::Read,
            Kind::Write => Touch::Write,
            Kind::Locked => Touch::Locked,
        };
        // The instruction may have been relocated to a stub by a patch.
        let ip = original(context.ip as usize).map_or(context.ip, |pc| pc as u64);
        let range = access.address..access.address + access.bytes;
        if self.is_saturated(ip, &range) {
            return Later::Ignore;
        }
        let content = match touch {
            // The first byte of a synchronisation object means nothing to the user.
            Touch::Read if is_own_code(ip as usize) => Content::Unknown,
            Touch::Read if relive_dbi::ordering::discards_its_load(context) => Content::Discarded,
            _ if crate::is_hot(ip) => Content::Unknown,
            Touch::Read => Content::Memory,
            _ => Content::Stored(range.start, access.stored),
        };
        crate::access(&crate::Access { touch, range, general: context.general, ip, content })
    }
}

/// Looks up the functions of libc, once. At the syscall level the dynamic loader has yet to map it when the process starts.
fn look_up() {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    if IS_DONE.swap(true, Ordering::Relaxed) {
        return;
    }
    crate::tls::look_up(level::program_thread_pointer());
    observed::look_up();
    calls::look_up();
    if crate::may_speculate() {
        *CONSTANTS.lock() = Constants::mapped();
    }
}

/// Creates the translator that instruments the accesses.
pub(super) fn create() -> Result<&'static AccessEngine, Error> {
    let lines: &'static [_] = crate::watched_lines().leak();
    let slots = (lines.len() * 2).next_power_of_two().max(64);
    let memory = map(slots * size_of::<AtomicU64>()).ok_or(Error::Memory)?;
    // SAFETY: the mapping is new, zeroed and never unmapped.
    let watched: &'static [AtomicU64] = unsafe { NonNull::slice_from_raw_parts(memory.cast(), slots).as_ref() };
    let tool = Accesses::new(&TABLES, watched, Watcher(lines));
    // When accesses are reported individually, each must be attributed to its own instruction.
    let tool = if lines.is_empty() { tool } else { tool.exactly().counting(crate::counted()) };
    for &(line, _) in lines {
        let watched = tool.watch(line);
        assert!(watched.is_ok(), "there are twice as many slots as watched lines");
    }
    if !level::is_syscall_level() {
        crate::hooks::look_up();
        objects::look_up();
        look_up();
    }
    maps::each(|range| {
        // The runtime's mappings and the patch stubs hold no program data. Their shadow coincides with that of the heap
        // and the main stack, each access to which would take the slow path.
        let is_own = STUB_AREA.contains(&range.start) || is_runtime_mapping(range.start);
        // The bitmaps of variables would claim a quarter of the window.
        let is_bitmap = atomics::get().is_some_and(|atomics| range.contains(&(atomics.bitmap as usize)));
        if !is_own && !is_bitmap {
            TABLES.cover(&(range.start as u64..range.end as u64));
        }
    });
    let engine = engine(ObservedProcess, tool)?;
    ENGINE.store(core::ptr::from_ref(engine).cast_mut(), Ordering::Release);
    Ok(engine)
}

fn access_engine() -> &'static AccessEngine {
    // SAFETY: the pointer is null or refers to the engine, which is never freed.
    unsafe { ENGINE.load(Ordering::Acquire).as_ref() }.expect("access instrumentation is initialised")
}

/// The two views of the code cache: without and with instrumentation. The process starts in the first.
const UNINSTRUMENTED_VIEW: u8 = 0;
const INSTRUMENTED_VIEW: u8 = 1;

/// Switches the code cache to the view that the detector now needs. Runs natively, in the only running thread.
pub(crate) fn switch_view() {
    let (engine, uninstrumented) = (access_engine(), crate::is_uninstrumented());
    if !uninstrumented {
        look_up();
        // SAFETY: the calling thread is attached and outside the code cache.
        engine.tool().segment(&mut unsafe { engine.tool_memory() }).forget_call();
    }
    // relive's own code is not instrumented in either view.
    engine.set_view(if uninstrumented { UNINSTRUMENTED_VIEW } else { INSTRUMENTED_VIEW }, |start| {
        !is_own_code(start as usize)
    });
}

/// Discards the translations of the instruction at `ip`, because it has been hooked. Runs natively.
pub(crate) fn retranslate(ip: u64) {
    access_engine().flush(&(ip..ip.saturating_add(1)));
}

/// Calls `action` with the calling thread's access log. Runs natively.
#[inline(always)]
pub(crate) fn with_access_log<R>(action: impl FnOnce(&mut Segment<'_, '_, '_, Watcher>) -> R) -> R {
    let engine = access_engine();
    // SAFETY: the calling thread is attached and outside the code cache.
    let mut memory = unsafe { engine.tool_memory() };
    action(&mut engine.tool().segment(&mut memory))
}

/// Reports the calling thread's accesses again that the detector has answered with [`Later::Skip`]. Runs natively.
pub(crate) fn end_skipping() {
    let engine = access_engine();
    // SAFETY: the calling thread is attached and outside the code cache.
    engine.tool().segment(&mut unsafe { engine.tool_memory() }).end_skipping();
}

/// Lets the calling thread pass the watched lines that are not `wanted`. Runs natively.
pub(crate) fn watch_only(wanted: impl Fn(u64) -> bool) {
    with_access_log(|segment| segment.watch_only(wanted));
}

/// Reports accesses again that were saturated, starting with each thread's next segment.
pub(crate) fn forget_saturated() {
    TABLES.forget_ignored();
}

/// The number of mapping changes that have made lines ineligible for sticky reads.
#[inline(always)]
pub(crate) fn changes() -> u64 {
    TABLES.changes()
}

/// True if reads of a line may be sticky, because no other line shares its shadow bits.
pub(crate) fn may_stick(line: u64) -> bool {
    TABLES.may_keep(line)
}

/// The number of lines that the calling thread has touched since its log was last drained. Runs natively.
pub(crate) fn touched_lines() -> u64 {
    let engine = access_engine();
    // SAFETY: the calling thread is attached and outside the code cache.
    engine.tool().segment(&mut unsafe { engine.tool_memory() }).lines()
}

/// A handle through which other threads can read the calling thread's log. Runs natively.
pub(crate) fn memory_for_others() -> RemoteToolMemory {
    // SAFETY: the calling thread is attached, and the whole process is translated.
    unsafe { access_engine().remote_tool_memory() }
}

/// The number of lines that a thread has touched since its log was last drained.
pub(crate) fn lines_of(memory: &RemoteToolMemory) -> u64 {
    remote::lines(memory)
}

/// Reads another thread's log, which must not be drained meanwhile. For the sticky lines in `kept`, only new accesses
/// are reported.
pub(crate) fn read_other_log(
    memory: &RemoteToolMemory,
    kept: &[StickyRead],
    lines: impl FnMut(&[Line]),
    mut locked: impl FnMut(Range<u64>),
) {
    let mut batch = Batch::to(lines);
    let is_kept = |number| kept.iter().any(|open| open.line == number);
    remote::look(memory, |line| {
        if !is_kept(line.number) {
            batch.push(line);
        }
    });
    remote::recall(memory, kept.iter().map(|open| (open.line, open.bytes)), |line| batch.push(line));
    batch.flush();
    remote::look_at_locked(memory, |bytes| locked(bytes.address..bytes.address + u64::from(bytes.bytes)));
}

/// Makes another thread log its accesses afresh. What it touched before is lost.
pub(crate) fn clear_other_log(memory: &RemoteToolMemory) {
    remote::forget(memory);
}

impl AccessLog for Segment<'_, '_, '_, Watcher> {
    fn count(&self) -> u64 {
        self.lines()
    }

    fn take_all(&mut self, lines: impl FnMut(&[Line])) {
        let mut batch = Batch::to(lines);
        self.take(|line| batch.push(line));
        batch.flush();
    }

    #[inline(always)]
    fn take_ranges(&mut self, mut each: impl FnMut(Range<u64>)) {
        self.take_locked(|bytes| each(bytes.address..bytes.address + u64::from(bytes.bytes)));
    }

    fn new_sticky_accesses(&mut self, kept: &[StickyRead], each: impl FnMut(Line)) {
        self.recall(kept.iter().map(|open| (open.line, open.bytes)), each);
    }

    fn make_sticky(&mut self, open: StickyRead) {
        self.keep(open.line, open.bytes);
    }

    fn lease(&mut self, line: u64) {
        self.pass_over(line);
    }

    fn resume_logging(&mut self, line: u64) {
        self.let_go(line);
    }
}

/// Collects lines and passes them on in batches.
struct Batch<F> {
    /// Left uninitialised, because most segments have only a few lines.
    lines: [MaybeUninit<Line>; BATCH_LINES],
    /// The number of initialised lines.
    count: usize,
    to: F,
}

impl<F: FnMut(&[Line])> Batch<F> {
    fn to(to: F) -> Self {
        Self { lines: [const { MaybeUninit::uninit() }; BATCH_LINES], count: 0, to }
    }

    #[inline]
    fn push(&mut self, line: Line) {
        self.lines[self.count].write(line);
        self.count += 1;
        if self.count == BATCH_LINES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if self.count == 0 {
            return;
        }
        let lines = &self.lines[..self.count];
        // SAFETY: the first `count` lines are initialised, because only `push` raises `count`, after writing a line.
        (self.to)(unsafe { &*(core::ptr::from_ref(lines) as *const [Line]) });
        self.count = 0;
    }
}

/// The general-purpose registers and instruction pointer with which the calling thread left the code cache. Runs
/// natively.
pub(crate) fn registers() -> ([u64; 16], u64) {
    // SAFETY: the calling thread is attached and outside the code cache.
    let context = level::program_registers().unwrap_or_else(|| unsafe { access_engine().context() });
    (context.general, context.ip)
}

/// How often the calling thread has executed each counted instruction. Runs natively.
pub(crate) fn hit_counts() -> [u64; COUNTED] {
    let engine = access_engine();
    // SAFETY: the calling thread is attached and outside the code cache.
    engine.tool().passes(&unsafe { engine.tool_memory() })
}

/// Visits the instructions whose accessed bytes could not be determined, as iced mnemonic numbers with execution
/// counts.
pub(crate) fn unknown(mut visit: impl FnMut(u64, u64)) {
    access_engine().tool().unobserved().for_each(|(mnemonic, count)| visit(mnemonic as u64, count));
}

/// Visits the counts of libc calls whose accesses are not fully known, keyed by the launcher's reason codes.
pub(crate) fn unmodelled_calls(mut visit: impl FnMut(u64, u64)) {
    let (unclear, left, unmodelled) = calls::unmodelled_calls();
    let reasons = [(not_translated::UNCLEAR, unclear), (not_translated::LEFT, left)];
    let all = reasons.into_iter().chain((not_translated::FUNCTIONS..).zip(unmodelled));
    all.filter(|&(_, count)| count > 0).for_each(|(reason, count)| visit(reason, count));
}

/// True if `address` is in the code of libc, the loader or the C++ runtime.
pub(crate) fn is_of_runtime(address: u64) -> bool {
    observed::is_of_runtime(address)
}

/// True if `address` is in file-backed code.
pub(crate) fn is_in_file(address: u64) -> bool {
    observed::is_in_file(address)
}

/// True if `address` is in the code of an OpenMP runtime.
pub(crate) fn is_of_openmp(address: u64) -> bool {
    observed::is_of_openmp(address)
}

/// Called before the mapping or protection of `pages` changes. Runs natively.
pub(super) fn remaps(pages: &Range<u64>) {
    let were_skipped = CONSTANTS.lock().end(pages);
    if were_skipped {
        crate::report_misspeculation();
    }
}

/// Registers a new mapping with the shadow memory. Returns true if the calling thread's log must be drained first.
pub(crate) fn covers(range: &Range<u64>) -> bool {
    observed::forget(range);
    TABLES.cover(range)
}
