//! The process's mode (recording, replaying or off) and the control block that it shares with the launcher.
//!
//! Nearly every other module uses this one. Each new image, and each fork child, takes its own process slot here.

pub(crate) mod plan;
pub(crate) mod replaced;

use super::launcher_fds;
use crate::state::level::is_syscall_level;
use crate::state::{log, opaque};
use core::ffi::CStr;
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU8, AtomicU32, AtomicU64, Ordering};
pub use plan::{Plan, plan};
use relive_sys::abi::{tls, valgrind};
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::identity::Identity;
use relive_sys::linux::{procfs, syscall};
use relive_sys::sync::fence;
use relive_trace::Quirks;
use relive_trace::control::timeout::Timeout;
use relive_trace::control::{CONTROL_MAGIC, Control, IN_USE, ProcessSlot, TurnSlot, flag, mode};
use relive_trace::layout::FORMAT_VERSION;

/// Whether this process is recording, replaying or neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Mode {
    /// Neither: interceptors call the real functions. Also the mode before start-up.
    Off = 0,
    /// Recording.
    Record = 1,
    /// Replaying.
    Replay = 2,
}

static MODE: AtomicU8 = AtomicU8::new(Mode::Off as u8);
pub(crate) static CONTROL: AtomicPtr<Control> = AtomicPtr::new(core::ptr::null_mut());
static PROCESS: AtomicU32 = AtomicU32::new(0);
static FILE: AtomicU32 = AtomicU32::new(0);
static SLOT: AtomicU32 = AtomicU32::new(0);
static IDENTITY: AtomicU64 = AtomicU64::new(0);
static OUTER_PID: AtomicU32 = AtomicU32::new(0);
/// The ID of a process that the gdb server debugs or has copied, and its [`tag`].
static TAGGED: [AtomicU32; 2] = [const { AtomicU32::new(u32::MAX) }; 2];

/// The mode for the calling thread: `Off` if the thread is opaque, or is a foreign thread in a replay.
#[inline(always)]
pub fn mode() -> Mode {
    match MODE.load(Ordering::Relaxed) {
        1 if !opaque::is_on() => Mode::Record,
        // Only threads with a thread state take part in a replay.
        2 if tls::get::<{ tls::THREAD }>() != 0 => Mode::Replay,
        2 if !opaque::is_on() => on_foreign_thread_in_replay(),
        _ => Mode::Off,
    }
}

/// The mode of this process, whether or not the calling thread takes part.
#[inline]
pub fn process_mode() -> Mode {
    match MODE.load(Ordering::Relaxed) {
        1 => Mode::Record,
        2 => Mode::Replay,
        _ => Mode::Off,
    }
}

/// Sets the mode of this process.
pub fn set_mode(mode: Mode) {
    MODE.store(mode as u8, Ordering::Release);
}

/// The control block, if this process is part of a session.
pub fn control() -> Option<&'static Control> {
    // SAFETY: the pointer is null or a mapping that `attach` has checked and that is never unmapped.
    unsafe { CONTROL.load(Ordering::Acquire).as_ref() }
}

/// The control block of a process that is known to be part of a session.
#[inline]
pub fn control_block() -> &'static Control {
    control().expect("the process takes part in a session")
}

/// Index of this process image in the recording.
pub fn process() -> u32 {
    PROCESS.load(Ordering::Relaxed)
}

/// Index of the files that this image writes. It is that of the image until a snapshot begins a new segment.
pub(crate) fn file() -> u32 {
    FILE.load(Ordering::Relaxed)
}

/// Moves this image to a new slot, for the files with the index `file`. Returns whether a slot was free.
pub(crate) fn change_file(file: u32) -> bool {
    let Some(number) = free_slot(&control_block().processes) else { return false };
    let before = process_slot();
    use_slot(number, file);
    release_slot(before);
    true
}

/// Whether the launcher may ask this process for snapshots.
#[inline]
pub(crate) fn takes_snapshots() -> bool {
    is_syscall_level() && control_block().flight.has_cuts.load(Ordering::Relaxed) != 0
}

/// Whether this process is recorded with marks, so that its trace can be cut.
#[inline]
pub(crate) fn logs_marks() -> bool {
    is_syscall_level() && control_block().flight.now.load(Ordering::Relaxed) != 0
}

/// The process ID as of the last attach or fork. In a `vfork` child it differs from the kernel's.
pub fn pid() -> u32 {
    identity().pid
}

/// Like [`pid`], with the PID namespace.
pub(crate) fn identity() -> Identity {
    Identity::from_bits(IDENTITY.load(Ordering::Relaxed))
}

/// Like [`pid`], in the launcher's PID namespace.
pub fn outer_pid() -> u32 {
    OUTER_PID.load(Ordering::Relaxed)
}

/// Sets the image index, which a replay takes from the plan.
pub fn set_process(index: u32) {
    PROCESS.store(index, Ordering::Relaxed);
    FILE.store(index, Ordering::Relaxed);
    process_slot().process.store(index, Ordering::Relaxed);
}

/// This image's slot in the control block.
pub fn process_slot() -> &'static ProcessSlot {
    &control_block().processes[SLOT.load(Ordering::Relaxed) as usize]
}

/// The path of the folder that receives the race detector's results.
pub fn races_folder() -> &'static [u8] {
    let control = control_block();
    &control.races[..control.races_len as usize]
}

/// The path of the event log with its final zero, if the launcher wants one.
pub fn event_log_path() -> Option<&'static [u8]> {
    let path = core::ffi::CStr::from_bytes_until_nul(&control_block().event_log).ok()?;
    (!path.is_empty()).then(|| path.to_bytes_with_nul())
}

/// Whether the session's flags contain `bit` (see [`flag`]).
#[inline]
pub fn has_flag(bit: u32) -> bool {
    control_block().flags & bit != 0
}

/// The quirks of the trace's format. A replay must behave like the runtime that made the recording.
#[inline(always)]
pub fn quirks() -> Quirks {
    Quirks::of(control_block().recorded_version)
}

/// Takes the next unused thread index of a recording.
pub(crate) fn new_thread_index() -> u32 {
    control_block().next_thread.fetch_add(1, Ordering::Relaxed)
}

/// Whether the launcher has exited. It may be a zombie, since its parent may first read the program's output to the
/// end.
pub fn has_lost_launcher() -> bool {
    procfs::has_ended(control_block().launcher)
}

/// Whether the launcher of `--keep-last` is stopped, or has shown no sign of life since a process gave up on it. The
/// program must not wait for it then.
pub(crate) fn is_launcher_stalled() -> bool {
    if process_mode() != Mode::Record || !takes_snapshots() {
        return false;
    }
    let Control { flight, launcher, .. } = control_block();
    flight.stalled_at.load(Ordering::SeqCst) == flight.now.load(Ordering::SeqCst) || procfs::is_stopped(*launcher)
}

/// Why a process can't attach to its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachError {
    /// The control block can't be opened or mapped: the launcher has exited.
    Gone,
    /// The control block has a different format version.
    Version,
    /// More processes record at once than there are slots.
    Full,
    /// No interceptor announced this image, and it is not the first one.
    Unannounced,
    /// The recording has reached its time or size limit.
    LimitReached,
    /// The session records the environment, but the program runs under an emulator (Valgrind).
    Emulated,
}

/// Maps the control block at `path` and takes a process slot. The mode stays [`Mode::Off`]. `has_link` is true if a
/// parent announced the image.
///
/// # Errors
/// [`AttachError`]; the process then runs unrecorded.
pub fn attach(path: &CStr, has_link: bool) -> Result<mode_of_session::SessionMode, AttachError> {
    let fd = launcher_fds::open_control(path.to_bytes_with_nul());
    if fd < 0 {
        return Err(AttachError::Gone);
    }
    let head = syscall::mmap(size_of::<Control>(), syscall::MAP_SHARED, fd as i32, 0);
    let mapped = map_whole(head, fd as i32);
    syscall::close(fd as u32);
    let control = mapped?;
    CONTROL.store(control, Ordering::Release);
    relive_sys::linux::confinement::set_socket(control_block().requests);
    fence::register();
    let mode = mode_of_session::of(control_block())?;
    if has_flag(flag::ENVIRONMENT) && valgrind::is_emulating() {
        return Err(AttachError::Emulated);
    }
    // gdb may start the first image several times.
    if !has_link && control_block().next_process.load(Ordering::Relaxed) != 0 && !has_flag(flag::DEBUGGER) {
        control_block().children.lost.fetch_add(1, Ordering::Relaxed);
        return Err(AttachError::Unannounced);
    }
    if !plan::map_spool() {
        log::line(format_args!(
            "process {} can't map the trace; raise the limit on memory (ulimit -v)",
            syscall::getpid()
        ));
        syscall::exit_group(125);
    }
    if has_link && mode == mode_of_session::SessionMode::Record {
        replaced::find();
    }
    enter_process(None)?;
    Ok(mode)
}

fn map_whole(head: isize, fd: i32) -> Result<*mut Control, AttachError> {
    if head < 0 {
        return Err(AttachError::Gone);
    }
    let control = head as *mut Control;
    // SAFETY: mapped above with at least this size; the launcher filled it before it started any process.
    let (magic, version, total) = unsafe { ((*control).magic, (*control).version, (*control).total_bytes) };
    if magic != CONTROL_MAGIC || version != FORMAT_VERSION {
        return Err(AttachError::Version);
    }
    if total as usize <= size_of::<Control>() {
        return Ok(control);
    }
    let whole = syscall::mmap(total as usize, syscall::MAP_SHARED, fd, 0);
    // SAFETY: no reference into the first mapping has been handed out.
    unsafe { syscall::munmap(head as usize, size_of::<Control>()) };
    if whole < 0 { Err(AttachError::Gone) } else { Ok(whole as *mut Control) }
}

/// What kind of session a process attached to.
pub mod mode_of_session {
    use super::{AttachError, mode};
    use core::sync::atomic::Ordering;
    use relive_trace::control::Control;

    /// The kinds of session.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum SessionMode {
        /// A recording.
        Record,
        /// A replay.
        Replay,
    }

    pub(crate) fn of(control: &Control) -> Result<SessionMode, AttachError> {
        match control.mode.load(Ordering::Acquire) {
            mode::RECORD => Ok(SessionMode::Record),
            mode::REPLAY => Ok(SessionMode::Replay),
            mode::LIMIT_REACHED => Err(AttachError::LimitReached),
            // The replay has ended while this image was starting. Without the runtime it would have effects.
            mode::CLOSED if control.thread_count > 0 => super::syscall::exit_group(125),
            _ => Err(AttachError::Gone),
        }
    }
}

/// Takes a process slot and, unless `index` is given, the next image index. Also used by a fork child.
///
/// # Errors
/// [`AttachError::Full`] if no slot becomes free in time.
pub fn enter_process(index: Option<u32>) -> Result<(), AttachError> {
    let control = control_block();
    remember_pid();
    let Some(number) = free_slot(&control.processes) else {
        control.children.lost.fetch_add(1, Ordering::Relaxed);
        return Err(AttachError::Full);
    };
    let index = index.unwrap_or_else(|| control.next_process.fetch_add(1, Ordering::Relaxed));
    PROCESS.store(index, Ordering::Relaxed);
    use_slot(number, index);
    // At the end of a replay the launcher kills only the processes that were registered by then.
    if is_over() {
        syscall::exit_group(125);
    }
    Ok(())
}

/// Fills in the slot `number`, which this process has taken, for the files with this `index`.
fn use_slot(number: usize, index: u32) {
    let control = control_block();
    FILE.store(index, Ordering::Relaxed);
    SLOT.store(number as u32, Ordering::Relaxed);
    let slot = &control.processes[number];
    slot.process.store(index, Ordering::Relaxed);
    slot.error.store(0, Ordering::Relaxed);
    slot.wanted.store(0, Ordering::Relaxed);
    let first = index == 0 && control.mode.load(Ordering::Relaxed) == mode::RECORD;
    slot.reserved.store(if first { relive_trace::layout::WINDOW_BYTES } else { 0 }, Ordering::Relaxed);
    slot.pid.store(outer_pid(), Ordering::SeqCst);
}

/// Whether this is a replay that the launcher has ended. Its remaining processes must exit.
pub fn is_over() -> bool {
    let control = control_block();
    control.thread_count > 0 && control.mode.load(Ordering::SeqCst) == mode::CLOSED
}

/// Takes a free process slot. If there is none, retries for 5 s: dead processes and images replaced by `execve` keep
/// their slots until the launcher notices.
fn free_slot(slots: &[ProcessSlot]) -> Option<usize> {
    /// The pause between two tries.
    const PAUSE_MS: u32 = 20;
    /// After the last try a new process runs unrecorded, and is reported as lost.
    const TRIES: u32 = 250;
    let take = |s: &ProcessSlot| s.state.compare_exchange(0, IN_USE, Ordering::AcqRel, Ordering::Relaxed).is_ok();
    let never = AtomicU32::new(0);
    for _ in 0..TRIES {
        let free = slots.iter().position(take).or_else(|| slots.iter().position(take_over));
        if free.is_some() {
            return free;
        }
        syscall::futex_wait(&never, 0, Some(PAUSE_MS));
    }
    None
}

/// Under `--keep-last`, takes the slot if its process has ended, because a stopped launcher frees none.
fn take_over(slot: &ProcessSlot) -> bool {
    let pid = slot.pid.load(Ordering::Acquire);
    let is_answered = slot.wanted.load(Ordering::Acquire) <= slot.reserved.load(Ordering::Acquire);
    let is_left = takes_snapshots() && pid != 0 && is_answered && procfs::has_ended(pid);
    is_left && slot.pid.compare_exchange(pid, 0, Ordering::AcqRel, Ordering::Relaxed).is_ok()
}

/// Caches the current process ID for [`pid`], and returns it.
pub(crate) fn remember_pid() -> u32 {
    IDENTITY.store(Identity::of_caller().to_bits(), Ordering::Relaxed);
    OUTER_PID.store(procfs::look_up_outer_pid(), Ordering::Relaxed);
    pid()
}

/// Like [`remember_pid`], in the process that the gdb server debugs.
pub(crate) fn remember_debugged_pid() -> u32 {
    remember_pid_with_tag(1)
}

/// Like [`remember_pid`], in the copy of a checkpoint.
pub(crate) fn remember_pid_of_copy() -> u32 {
    remember_pid_with_tag(tag(pid()))
}

/// Gives a fork child another [`tag`] than its parent's, if a PID namespace has given it the same ID.
pub(crate) fn retag_fork_child() {
    if syscall::getpid() == pid() {
        // Some users keep only the lower 16 bits.
        remember_pid_with_tag(tag(pid()) + 0x4001);
    }
}

fn remember_pid_with_tag(tag: u32) -> u32 {
    TAGGED[0].store(remember_pid(), Ordering::Relaxed);
    TAGGED[1].store(tag, Ordering::Relaxed);
    pid()
}

/// The number with which the process `pid` marks state that its fork children must not take for their own. The debugged
/// process gets another ID whenever the gdb server goes back, so it uses that of `init`, which is never replayed.
pub fn tag(pid: u32) -> u32 {
    if pid == TAGGED[0].load(Ordering::Relaxed) { TAGGED[1].load(Ordering::Relaxed) } else { pid }
}

/// Frees this process's slot. Nothing may be recorded afterwards. If a request to the launcher is pending, the slot is
/// kept, because the answer would reach its next owner. The launcher then frees it like that of a dead process.
pub fn leave_process() {
    if control().is_some() {
        release_slot(process_slot());
    }
}

fn release_slot(slot: &ProcessSlot) {
    if slot.wanted.load(Ordering::Relaxed) <= slot.reserved.load(Ordering::Acquire) {
        slot.pid.store(0, Ordering::Relaxed);
        slot.state.store(0, Ordering::Release);
    }
}

/// Tells the launcher of a recording about a process that the caller has created.
pub fn note_child(pid: isize) {
    if pid > 0 && mode() == Mode::Record && !procfs::is_nested() {
        control_block().children.add(pid as u32);
    }
}

/// Counts a wait that has ended by its timeout.
#[cold]
pub fn expired(timeout: Timeout) {
    if let Some(control) = control() {
        control.expiries.count(timeout);
    }
}

/// Wakes the launcher's service thread.
pub fn notify_launcher() {
    let bell = &control_block().doorbell;
    bell.fetch_add(1, Ordering::AcqRel);
    syscall::futex_wake(bell, 1);
}

/// The turn slots of a replay, one for each recorded thread.
pub fn turns() -> &'static [TurnSlot] {
    let control = control_block();
    // SAFETY: the launcher put `thread_count` slots at this offset of the memory that `attach` mapped.
    unsafe {
        let first = core::ptr::from_ref(control).cast::<u8>().add(control.turns_offset as usize);
        core::slice::from_raw_parts(first.cast(), control.thread_count as usize)
    }
}

/// Whether publishers may omit their fence because sleepers call `membarrier` instead.
#[inline(always)]
pub fn has_asymmetric_fence() -> bool {
    has_flag(flag::MEMBARRIER)
}

pub(crate) static HAS_ENVIRONMENT: AtomicBool = AtomicBool::new(false);

/// Whether this process's system calls are intercepted.
pub fn has_environment() -> bool {
    HAS_ENVIRONMENT.load(Ordering::Relaxed)
}

/// Allocates the runtime stack of a new thread. Returns its top, or 0 if the runtime stays on the program's stack.
pub(crate) fn allocate_runtime_stack() -> usize {
    (has_environment() && !is_syscall_level()).then(runtime_stack::allocate).flatten().unwrap_or(0)
}

/// Warns once that a foreign thread has reached an interceptor in a replay. Returns [`Mode::Off`] for that thread.
#[cold]
#[inline(never)]
pub fn on_foreign_thread_in_replay() -> Mode {
    static REPORTED: AtomicBool = AtomicBool::new(false);
    if !REPORTED.swap(true, Ordering::Relaxed) {
        log::line(format_args!(
            "kernel thread {} was not made by pthread_create or thrd_create; what it does is not ordered",
            syscall::gettid()
        ));
    }
    Mode::Off
}

/// Whether the session is a replay under the gdb server.
pub fn has_gdb_server() -> bool {
    control().is_some_and(|control| control.gdb.process.load(Ordering::Relaxed) != 0)
}

/// Whether this is the process that the gdb server debugs.
pub fn is_debugged() -> bool {
    has_gdb_server() && control_block().gdb.process.load(Ordering::Relaxed) - 1 == process()
}
