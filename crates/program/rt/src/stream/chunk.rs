//! Allocates chunks in the process's data file, and stops the recording when that fails.
//!
//! The file is mapped `MAP_SHARED` in spans of 64 windows, which reach far beyond its end. A page is touched only after
//! the launcher has reserved its disk space, so a full disk gives an error code and never `SIGBUS`. The launcher grows
//! the file because growing it here would kill a program under `RLIMIT_FSIZE` with `SIGXFSZ`. Unless [`reserved_fds`]
//! protects it, no descriptor stays open, because programs close descriptors that they don't know.

use super::{gap, inputs_file};
use crate::state::control::{self, Mode};
use crate::state::launcher_fds::{self, EROFS};
use crate::state::log;
use crate::state::path::Path;
use crate::state::reserved_fds::{self, ReservedFd};
use crate::stream::limit;
use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use relive_sys::linux::constants::neg_errno::{self, EACCES, ENOENT};
use relive_sys::linux::constants::{MAP_FIXED, MAP_SHARED, PROT_READ, PROT_WRITE};
use relive_sys::linux::{spare_fds, syscall};
use relive_sys::sync::lock::Lock;
use relive_trace::control::mode;
use relive_trace::fd_passing::FdRequest;
use relive_trace::layout::fatal::{self, FatalSignal};
use relive_trace::layout::{
    CHUNK_MAGIC, ChunkHeader, FILE_HEADER_BYTES, FILE_MAGIC, FORMAT_VERSION, FileHeader, NONE, WINDOW_BYTES, end,
    latest_clock, stop,
};

const SPAN_WINDOWS: u64 = 64;
const SPAN_BYTES: u64 = SPAN_WINDOWS * WINDOW_BYTES;
const SPANS_MAX: usize = 1024;
/// The number of bytes that are prefaulted at once when the trace grows quickly.
const PREFAULT_BYTES: u64 = 128 << 10;

struct Windows {
    /// File offset of the next chunk.
    position: u64,
    /// The length of the file that the launcher has reserved, and that may therefore be touched.
    reserved: u64,
    /// Addresses of the spans mapped so far; spans are never unmapped.
    spans: [usize; SPANS_MAX],
    /// How many of them show this file. The others are left from earlier segments, and are used again.
    mapped: usize,
    stopped: bool,
}

static WINDOWS: Lock<Windows> =
    Lock::new(Windows { position: FILE_HEADER_BYTES, reserved: 0, spans: [0; SPANS_MAX], mapped: 0, stopped: false });

/// The initial header of a new chunk.
pub type Seed = ChunkHeader;

/// Allocates a chunk of `seed.size` bytes with `seed` as its header. Returns `None` if the recording had to stop; the
/// reason has then been reported.
pub fn allocate(seed: &Seed) -> Option<*mut ChunkHeader> {
    // After the limit is reached, a thread whose clock has not passed the cutoff keeps writing until it does.
    if !limit::may_grow(u64::from(seed.size)) && limit::is_past_the_end(seed.clock) {
        return None;
    }
    let mut w = WINDOWS.lock();
    // A thread without a first chunk is missing from the recording, so the cutoff must also exclude its creation.
    let kept = seed.clock - u64::from(seed.sequence == 0 && seed.clock > 0);
    if w.stopped {
        w.lower_cut(kept);
        return None;
    }
    let size = seed.size as u64;
    let room = WINDOW_BYTES - w.position % WINDOW_BYTES;
    let at = if room < size { w.position + room } else { w.position };
    if let Err(reason) = w.ensure_mapped(at + size) {
        w.stop(reason, kept);
        return None;
    }
    w.prefault(at, size);
    let header = w.address(at) as *mut ChunkHeader;
    // SAFETY: `header` is in a mapped span, in the reserved part of the file, and overlaps no other chunk. The magic is
    // written last, so a reader that sees it sees the whole header.
    unsafe {
        header.write(ChunkHeader { magic: 0, ..*seed });
        core::sync::atomic::fence(Ordering::Release);
        (*header).magic = CHUNK_MAGIC;
    }
    if at.is_multiple_of(WINDOW_BYTES) {
        w.drop_filled(at / WINDOW_BYTES);
    }
    w.position = at + size;
    w.request_next_window();
    Some(header)
}

impl Windows {
    fn address(&self, offset: u64) -> usize {
        self.spans[(offset / SPAN_BYTES) as usize] + (offset % SPAN_BYTES) as usize
    }

    /// Ensures that the file is reserved and mapped up to offset `end`.
    fn ensure_mapped(&mut self, end: u64) -> Result<(), u32> {
        if end > self.reserved {
            self.reserved = reserve(end.next_multiple_of(WINDOW_BYTES))?;
        }
        let span = ((end - 1) / SPAN_BYTES) as usize;
        if span >= SPANS_MAX {
            return Err(stop::NO_SPACE);
        }
        if span == self.mapped {
            self.spans[span] = map(span as u64 * SPAN_BYTES, self.spans[span])?;
            self.mapped += 1;
            if span == 0 {
                self.write_file_header();
            }
        }
        Ok(())
    }

    /// Prefaults the next [`PREFAULT_BYTES`] in one system call, to save a page fault per page in large traces.
    fn prefault(&self, at: u64, size: u64) {
        let next = at.next_multiple_of(PREFAULT_BYTES);
        if next < at + size && next >= PREFAULT_BYTES && next + PREFAULT_BYTES <= self.reserved {
            // SAFETY: the range is in a mapped span and below the reserved end of the file.
            unsafe { syscall::prefault(self.address(next), PREFAULT_BYTES as usize) };
        }
    }

    /// Drops the pages of long-filled windows, so that the program's resident memory does not grow with its trace.
    ///
    /// A thread that writes rarely may still have its chunk in such a window, and faults the page back in at its next
    /// write. So pages are dropped repeatedly: those of the current span at each new window, those of earlier spans at
    /// each new span.
    fn drop_filled(&self, window: u64) {
        const RESIDENT_WINDOWS: u64 = 2;
        let Some(filled) = window.checked_sub(RESIDENT_WINDOWS) else { return };
        let last = filled / SPAN_WINDOWS;
        let first = if filled.is_multiple_of(SPAN_WINDOWS) { 0 } else { last };
        for span in first..=last {
            let windows = (filled - span * SPAN_WINDOWS).min(SPAN_WINDOWS);
            // SAFETY: the range is a prefix of a `MAP_SHARED` file mapping, so no data is lost.
            unsafe { syscall::drop_pages(self.spans[span as usize], (windows * WINDOW_BYTES) as usize) };
        }
    }

    /// Requests the next window once the current one is half full, so that no thread has to wait for it later.
    fn request_next_window(&self) {
        let slot = control::process_slot();
        let next = self.reserved + WINDOW_BYTES;
        if self.reserved - self.position < WINDOW_BYTES / 2 && slot.wanted.load(Ordering::Relaxed) < next {
            slot.wanted.store(next, Ordering::Release);
            control::notify_launcher();
        }
    }

    fn write_file_header(&self) {
        let header = FileHeader {
            magic: FILE_MAGIC,
            version: FORMAT_VERSION,
            process: control::file(),
            pid: control::pid(),
            main_thread: MAIN_THREAD.load(Ordering::Relaxed) as u32,
            end: end::LIVE,
            stop_reason: stop::NONE,
            exit_code: 0,
            exit_thread: NONE,
            stop_clock: 0,
        };
        // SAFETY: the first page of the file is mapped and reserved.
        unsafe { (self.spans[0] as *mut FileHeader).write(header) };
        HEADER_PAGE.store(self.spans[0], Ordering::Release);
    }

    fn file_header(&mut self) -> Option<&mut FileHeader> {
        // SAFETY: the first page of the file is mapped, and the header is accessed only under the lock.
        (self.mapped != 0).then(|| unsafe { &mut *(self.spans[0] as *mut FileHeader) })
    }

    /// Lowers the cutoff to `clock`, at which another thread ran out of space, if that is less than the current cutoff.
    fn lower_cut(&mut self, clock: u64) {
        if limit::is_reached() {
            control::control_block().cut.fetch_min(clock, Ordering::AcqRel);
        }
        if let Some(header) = self.file_header().filter(|h| h.end == end::STOPPED) {
            header.stop_clock = header.stop_clock.min(clock);
        }
    }

    fn stop(&mut self, reason: u32, clock: u64) {
        self.stopped = true;
        let was_cut = self.file_header().is_some_and(|header| header.end == end::STOPPED);
        if let Some(header) = self.file_header().filter(|h| h.end != end::STOPPED) {
            header.end = end::STOPPED;
            header.stop_reason = reason;
            header.stop_clock = clock;
        }
        self.lower_cut(clock);
        if control::mode() == Mode::Replay {
            // Only the derived order is lost. The launcher sees the mark in the header and discards it.
            return;
        }
        if gap::may_pass(reason) && !was_cut {
            if self.mapped == 0 && control::file() == control::process() {
                control::control_block().flight.note_gap_clock(clock);
            }
            return gap::open(reason);
        }
        if self.mapped == 0 {
            HAS_NO_FILE.store(true, Ordering::Relaxed);
            control::control_block().children.lost.fetch_add(u32::from(is_lost()), Ordering::Relaxed);
        }
        // The mode stays `Record`: threads keep taking timestamps, so that every event that depends on an unrecorded
        // event falls after the cutoff.
        let cause = match reason {
            stop::NO_SPACE => "no space left for the trace",
            stop::NO_LAUNCHER => "the recorder is gone",
            stop::CLOSED => "the recording was closed",
            _ if let Some(limit) = stop::resource_limit(reason) => limit,
            _ => return,
        };
        let pid = control::pid();
        log::line(format_args!(
            "recording of process {pid} stopped: {cause}; the program goes on, the trace is valid up to here"
        ));
    }
}

static MAIN_THREAD: AtomicU64 = AtomicU64::new(0);
/// The address of the file's header page until a fatal signal is stored there, or 0.
static HEADER_PAGE: AtomicUsize = AtomicUsize::new(0);

/// Recording stopped before this process, or an ancestor that forked it, had a data file.
static HAS_NO_FILE: AtomicBool = AtomicBool::new(false);

/// Whether this process is missing from a recording that is still going on.
pub fn is_lost() -> bool {
    HAS_NO_FILE.load(Ordering::Relaxed) && control::control_block().mode.load(Ordering::Acquire) == mode::RECORD
}

/// Starts a new data file for this process image, whose first thread is `main_thread`.
///
/// # Safety
/// Call only while no other thread of the process runs.
pub unsafe fn start_file(main_thread: u32) {
    // SAFETY: guaranteed by the caller.
    unsafe { WINDOWS.reset_after_fork() };
    let mut w = WINDOWS.lock();
    MAIN_THREAD.store(main_thread as u64, Ordering::Relaxed);
    if control::takes_snapshots() {
        w.spans[..w.mapped].iter().copied().for_each(replace_by_zeros);
    } else {
        // The parent's spans stay mapped in a child. Each costs 64 MiB of address space but no memory.
        w.spans = [0; SPANS_MAX];
    }
    w.mapped = 0;
    gap::close();
    HEADER_PAGE.store(0, Ordering::Release);
    w.position = FILE_HEADER_BYTES;
    w.reserved = control::process_slot().reserved.load(Ordering::Acquire);
    // A replay could not reach the child of a process that has no data file.
    w.stopped = HAS_NO_FILE.load(Ordering::Relaxed);
    reserved_fds::close_all();
    inputs_file::start_file();
}

/// Frees the lock of the data file, whose holder may have been killed.
///
/// # Safety
/// No thread of this process uses the file.
pub(crate) unsafe fn free_lock() {
    // SAFETY: guaranteed by the caller.
    unsafe { WINDOWS.unlock() };
}

/// Lets go of a span of an earlier file, whose disk space the launcher can then free. Its addresses stay reserved.
fn replace_by_zeros(span: usize) {
    let flags = syscall::MAP_PRIVATE_ANONYMOUS as usize | MAP_FIXED;
    // SAFETY: the span is the runtime's own mapping, to which no thread writes again.
    unsafe { syscall::syscall6(syscall::number::MMAP, span, SPAN_BYTES as usize, PROT_READ, flags, usize::MAX, 0) };
}

/// Whether the recording of this process has ended early.
pub(crate) fn has_stopped() -> bool {
    let mut w = WINDOWS.lock();
    w.stopped || w.file_header().is_none_or(|header| header.end == end::STOPPED) || limit::is_reached()
}

/// Stops the recording of this process for `reason`. `clock` is the last timestamp that the recording includes.
pub fn stop_recording(reason: u32, clock: u64) {
    let mut w = WINDOWS.lock();
    if w.stopped {
        w.lower_cut(clock);
        if !gap::may_pass(reason) {
            gap::close();
        }
    } else {
        w.stop(reason, clock);
    }
}

/// Sets the recording's cutoff to `clock`, but lets threads keep writing so that every event up to the cutoff reaches
/// the trace. Returns `false` if the recording had already ended.
pub fn cut(reason: u32, clock: u64) -> bool {
    let mut w = WINDOWS.lock();
    if w.stopped {
        let was_gap = gap::is_open();
        gap::close();
        return was_gap;
    }
    let Some(header) = w.file_header() else { return false };
    if header.end == end::STOPPED {
        header.stop_clock = header.stop_clock.min(clock);
        return false;
    }
    (header.end, header.stop_reason, header.stop_clock) = (end::STOPPED, reason, clock);
    true
}

/// Stores in the file header how this process image ended.
pub fn note_end(how: u32, code: u32, thread: u32) {
    let mut w = WINDOWS.lock();
    if w.stopped {
        return;
    }
    if let Some(header) = w.file_header().filter(|h| h.end != end::STOPPED) {
        header.exit_code = code;
        header.exit_thread = thread;
        header.end = how;
    }
}

/// Stores in the file which signal is killing this process, unless another one was stored first. Takes no lock, because
/// the calling signal handler may have interrupted the lock's holder.
pub fn note_fatal_signal(fatal: FatalSignal, state: &fatal::CrashState) {
    let Some(page) = core::num::NonZero::new(HEADER_PAGE.swap(0, Ordering::AcqRel)) else { return };
    let stored = (page.get() + fatal::OFFSET) as *mut FatalSignal;
    // SAFETY: the mapped and reserved header page; the swap made this thread the only writer of these bytes.
    unsafe {
        stored.write_volatile(FatalSignal { signal: 0, ..fatal });
        (&raw mut (*stored).signal).write_volatile(fatal.signal);
        // The reader takes registers without a signal for damage, so they come last.
        ((page.get() + fatal::STATE_OFFSET) as *mut fatal::CrashState).write_volatile(*state);
    }
}

/// Asks the launcher to reserve `end` bytes of this process's file and waits for the answer.
fn reserve(end: u64) -> Result<u64, u32> {
    /// How often the waiting thread checks that the launcher is alive.
    const LAUNCHER_POLL_MS: u32 = 200;
    /// Under `--keep-last`, a gap begins when the launcher has not answered for this long. The process goes on
    /// unrecorded until its next snapshot, and the gap is reported.
    const STALL_TIMEOUT_MS: u32 = 5000;
    let control = control::control_block();
    let slot = control::process_slot();
    let may_give_up = gap::may_pass(stop::STALLED);
    if may_give_up && slot.reserved.load(Ordering::Acquire) < end {
        if control::is_launcher_stalled() {
            return Err(stop::STALLED);
        }
        // The disk may have been full only when the window was requested in advance.
        slot.error.store(0, Ordering::Release);
    }
    slot.wanted.fetch_max(end, Ordering::AcqRel);
    control::notify_launcher();
    let mut waited_ms = 0;
    loop {
        let reply = slot.reply.load(Ordering::Acquire);
        let reserved = slot.reserved.load(Ordering::Acquire);
        if reserved >= end {
            return Ok(reserved);
        }
        let error = slot.error.load(Ordering::Acquire);
        if error != 0 {
            return Err(stop::of_errno(error as isize));
        }
        match control.mode.load(Ordering::Acquire) {
            mode::CLOSED => return Err(stop::CLOSED),
            mode::LIMIT_REACHED => return Err(stop::LIMIT),
            _ => {}
        }
        if waited_ms >= STALL_TIMEOUT_MS {
            control.flight.stalled_at.store(control.flight.now.load(Ordering::SeqCst), Ordering::SeqCst);
            return Err(stop::STALLED);
        }
        if syscall::futex_wait(&slot.reply, reply, Some(LAUNCHER_POLL_MS)) != neg_errno::ETIMEDOUT {
            continue;
        }
        if control::has_lost_launcher() {
            return Err(stop::NO_LAUNCHER);
        }
        if may_give_up {
            waited_ms += if control::is_launcher_stalled() { STALL_TIMEOUT_MS } else { LAUNCHER_POLL_MS };
        }
    }
}

/// The latest clock in the data file of process image `process`, or 0 if there is no such file.
pub fn latest_clock_of(process: u32) -> u64 {
    let path = Path::data(process);
    let fd = launcher_fds::open(path.as_bytes(), syscall::O_RDONLY, FdRequest::Data(process));
    if fd < 0 {
        return 0;
    }
    let clock = latest_clock(|at, head| syscall::read_at(fd as u32, head, at) == head.len() as isize);
    syscall::close(fd as u32);
    clock
}

/// Maps one span of this process's file, in the place of the span at `unused` unless that is 0.
fn map(offset: u64, unused: usize) -> Result<usize, u32> {
    let map = |fd: u32| {
        if unused == 0 {
            return syscall::mmap(SPAN_BYTES as usize, syscall::MAP_SHARED, fd as i32, offset);
        }
        let (bytes, protection, flags) = (SPAN_BYTES as usize, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED);
        // SAFETY: that span is the runtime's own mapping, and no thread has a chunk in it any more.
        unsafe {
            syscall::syscall6(syscall::number::MMAP, unused, bytes, protection, flags, fd as usize, offset as usize)
        }
    };
    let map_and_close = |fd: u32| (map(fd), syscall::close(fd)).0;
    let address = match reserved_fds::get(ReservedFd::Data) {
        Some(fd) => map(fd),
        None if reserved_fds::applies() && spare_fds::are_available() => {
            map(reserved_fds::reserve(ReservedFd::Data, open()?))
        }
        None => spare_fds::run(|| open().map(map_and_close)).ok_or(stop::DESCRIPTORS)??,
    };
    let address = usize::try_from(address).map_err(|_| stop::of_errno(address))?;
    if offset == 0 {
        // SAFETY: the range is the start of the new mapping. Readahead is turned off there: most processes use only a
        // few pages, and reading the empty pages around them would take longer than all the rest.
        unsafe { syscall::disable_readahead(address, PREFAULT_BYTES as usize) };
    }
    Ok(address)
}

fn open() -> Result<u32, u32> {
    let (path, wanted) = (Path::data(control::file()), FdRequest::Data(control::file()));
    // Only the launcher creates the file. A file created here would have no space, and writing to its mapping raises
    // SIGBUS.
    let fd = launcher_fds::open(path.as_bytes(), syscall::O_RDWR, wanted);
    if fd < 0 && control::is_launcher_stalled() {
        return Err(stop::STALLED);
    }
    if matches!(fd, ENOENT | EACCES | EROFS) && control::mode() == Mode::Record {
        log::line(format_args!(
            "recording of process {} stopped: the trace's folder was removed, or is outside its sandbox; the program goes on, \
             the trace is valid up to here",
            control::pid()
        ));
        return Err(stop::REFUSED);
    }
    u32::try_from(fd).map_err(|_| stop::of_errno(fd))
}
