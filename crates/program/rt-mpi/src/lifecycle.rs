//! Initialisation, finalisation and abort of MPI in a rank, and the end of its log in a replay.
//!
//! When a job fails, the MPI launcher kills its ranks wherever they are. In the replay of such a job each rank must get
//! as far as it did in the recording, and a rank that died early would take its peers with it. So a rank that has made
//! its last recorded call notifies its relive launcher, and keeps MPI making progress until it is released.

use super::call::Call;
use super::library::{self, Helper, Library, out};
use super::receive::UNUSED_TAG;
use super::{Role, contained, divergence, hwloc, log, posting, printed, role, turn_slot, values};
use alloc::string::String;
use alloc::vec;
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, Ordering};
use relive_mpi_table::Family;
use relive_rt::gate::steering::Hooks;
use relive_rt::lifecycle;
use relive_rt::scheduler::{self, outside};
use relive_rt::state::{self, control, opaque, thread};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::CLOCK_GETTIME;
use relive_trace::control::rank::option;
use relive_trace::control::{flag, turn};
use relive_trace::mpi::entry::{BYTES_MAX, Entry};
use relive_trace::mpi::plan::Prepared;

static HOOKS: AtomicPtr<Hooks> = AtomicPtr::new(core::ptr::null_mut());
/// `MPI_COMM_WORLD` and `MPI_COMM_SELF` can be used.
static HAS_WORLD: AtomicBool = AtomicBool::new(false);

pub(super) fn set_hooks(hooks: &'static Hooks) {
    HOOKS.store(core::ptr::from_ref(hooks).cast_mut(), Ordering::Release);
}

pub(super) fn has_world() -> bool {
    HAS_WORLD.load(Ordering::Acquire)
}

/// Runs `call` through [`Hooks::keeping_libc_state`] if the trace is self-contained.
pub(super) fn keeping_libc_state<R: Default>(mut call: impl FnMut() -> R) -> R {
    // libstdc++ branches on this flag, which must not depend on whether the library starts a thread.
    relive_sys::image::real_symbol::end_single_threaded();
    // SAFETY: null, or the static that `set_hooks` was given.
    let hooks = unsafe { HOOKS.load(Ordering::Acquire).as_ref() }.filter(|_| role().is_contained());
    let Some(hooks) = hooks else { return call() };
    let mut result = R::default();
    (hooks.keeping_libc_state)(&mut || result = call());
    result
}

/// Called before the program initialises MPI, in every role.
#[cold]
pub(super) fn before_init() {
    if !crate::holds_order() && control::quirks().schedules_before_mpi_init || control::has_flag(flag::GUIDED) {
        scheduler::before_library_threads(thread::current());
    } else if role().stores() {
        scheduler::before_native_threads();
    }
    hwloc::initialise();
}

/// `MPI_Init`, `MPI_Init_thread` and `MPI_Session_init`.
pub(super) unsafe fn init(call: &mut Call<'_>) -> i32 {
    let library = call.library;
    let is_session = call.target.entry.function.name == "Session_init";
    let recorded = (role().follows() && !is_session).then(|| recorded_identity(call)).flatten();
    // SAFETY: the program's arguments; the helpers are called once MPI is initialised.
    unsafe {
        let error = keeping_libc_state(|| call.real());
        if is_session {
            posting::set_multiple();
            return error;
        }
        let [rank, size] = [Helper::CommRank, Helper::CommSize]
            .map(|helper| if error == 0 { library.ask(helper, library.comm_world) as u32 } else { 0 });
        log::append(&Entry::Init { family: library.family as u8, rank, size });
        log::append(&Entry::Bytes(version(library).as_bytes()));
        if let Some((then, of)) = recorded.filter(|&recorded| recorded != (rank, size)) {
            divergence::impossible(
                call.pc,
                format_args!(
                    "MPI makes this process rank {rank} of {size}, but it was rank {then} of {of}; start the replay with \
                     the launcher of the program's own MPI implementation"
                ),
            );
        }
        let mut level = 0;
        if error == 0
            && library.call(Helper::QueryThread, [out(&mut level)]) == 0
            && level == library.abi.thread_multiple
        {
            posting::set_multiple();
        }
        HAS_WORLD.store(error == 0, Ordering::Release);
        error
    }
}

/// The recorded rank and size. Ends the replay if the library is a different MPI implementation.
fn recorded_identity(call: &Call<'_>) -> Option<(u32, u32)> {
    let what = &call.target.entry;
    let identity =
        |entry| if let Entry::Init { family, rank, size } = entry { Some((family, rank, size)) } else { None };
    let (family, rank, size) = log::take(what, call.pc, identity)?;
    let then = log::take(what, call.pc, |entry| if let Entry::Bytes(text) = entry { Some(text) } else { None })?;
    if Family::from_code(family) != Some(call.library.family) {
        let (now, then) = (version(call.library), String::from_utf8_lossy(then));
        divergence::impossible(
            call.pc,
            format_args!(
                "the program uses {now}, but it was recorded with {then}; replay it with that MPI implementation"
            ),
        );
    }
    Some((rank, size))
}

/// The name and version of the library, such as `Open MPI v4.1.4`.
fn version(library: &Library) -> String {
    /// `MPI_MAX_LIBRARY_VERSION_STRING` of MPICH, the largest.
    const VERSION_BYTES_MAX: usize = 8192;
    let (mut text, mut length) = (vec![0u8; VERSION_BYTES_MAX], 0i32);
    // SAFETY: there is room for the text; the function may be called at any time.
    unsafe { library.call(Helper::Version, [text.as_mut_ptr().expose_provenance(), out(&mut length)]) };
    let first = text.iter().take_while(|byte| !b"\0\n,".contains(byte)).take(BYTES_MAX);
    let first: String = first.map(|&byte| if byte.is_ascii_graphic() { char::from(byte) } else { ' ' }).collect();
    first.split_whitespace().filter(|&word| word != "Version:").collect::<alloc::vec::Vec<_>>().join(" ")
}

/// `MPI_Finalize` and `MPI_Session_finalize`.
pub(super) unsafe fn finalize(call: &Call<'_>) -> i32 {
    // SAFETY: the program's arguments.
    let error = keeping_libc_state(|| unsafe { call.real() });
    if call.target.entry.function.name == "Finalize" {
        HAS_WORLD.store(false, Ordering::Release);
    }
    error
}

/// `MPI_Abort`. A replay does not ask the library, which would kill the other ranks and their launchers at once.
pub(super) unsafe fn abort(call: &mut Call<'_>) -> i32 {
    // SAFETY: the call has written nothing; the program's arguments.
    unsafe {
        let time_ms = now_ms();
        printed::before_end_of_job();
        log::append(&Entry::Abort { code: call.int(1), time_ms });
        if role().stores() {
            contained::store(call, 0);
        }
        if role().follows() {
            reached_end(Hold::Yes);
            exit_as_aborted(call.int(1));
        }
        // The thread keeps its run, in which a serial replay exits.
        match library::invoke(call.target.real, &call.arguments).word as i32 {
            // MPICH 5 returns if its launcher has not killed the process yet. A replay ends here, and so must the
            // recording.
            0 => syscall::exit_group(call.int(1) as u32),
            error => error,
        }
    }
}

fn now_ms() -> u64 {
    now_ns() / 1_000_000
}

pub(super) fn now_ns() -> u64 {
    let mut now = [0u64; 2];
    // SAFETY: the kernel writes a `timespec`.
    unsafe { syscall::syscall6(CLOCK_GETTIME, 0, out(&mut now), 0, 0, 0, 0) };
    now[0] * 1_000_000_000 + now[1]
}

/// Called when the library writes `bytes` to a descriptor. After a fatal error MPICH asks Hydra in this way to end the
/// job, and Hydra kills all ranks and their recorders at once. The note written here is then the only evidence of which
/// rank failed first.
pub(super) fn library_writes(bytes: &[u8]) {
    const ABORT: &[u8] = b"cmd=abort";
    /// PMI-2 puts a length of six characters before the command.
    const STARTS: [usize; 2] = [0, 6];
    if STARTS.iter().any(|&start| bytes.get(start..start + ABORT.len()) == Some(ABORT))
        && let Some(depth) = opaque::suspend()
    {
        log::note_end_of_job(now_ms());
        printed::before_end_of_job();
        opaque::resume(depth);
    }
}

/// Ends a replayed process that has reached its recorded `MPI_Abort`.
pub(super) fn exit_as_aborted(code: i32) -> ! {
    if role() != Role::Derive {
        lifecycle::wait_for_all();
    }
    syscall::exit_group(code as u32)
}

/// `MPI_Wtime` and `MPI_Wtick`.
pub(super) unsafe fn time(call: &Call<'_>) -> usize {
    // SAFETY: the function takes no argument.
    let bits = unsafe { call.real_word() };
    values::logged_number(values::MPI_TIME, bits as i64, call.pc) as usize
}

/// Whether a thread at the end of its log waits for the other ranks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    /// The thread is between two calls, and waits.
    Yes,
    /// It is about to make a call that never returned, and that its peers may need. It waits only if that call will
    /// fail.
    No,
}

/// Called when the calling thread has made, or has entered, its last recorded call.
#[cold]
pub(super) fn reached_end(hold: Hold) {
    let (rank, plan) = (&control::control_block().rank, control::plan());
    let Some(own) = turn_slot() else { return };
    own.mpi_done.store(1, Ordering::SeqCst);
    let process = plan.thread(thread::current().index.get()).process;
    let is_done = |(index, slot): (u32, &relive_trace::control::TurnSlot)| {
        let thread = plan.thread(index);
        let has_calls = Prepared::read(plan.mpi_log(thread)).is_some_and(|log| log.head.started.calls > 0);
        thread.process != process || !has_calls || slot.mpi_done.load(Ordering::SeqCst) != 0
    };
    if !(0..).zip(control::turns()).all(is_done) {
        return;
    }
    rank.reached_end.store(1, Ordering::Release);
    let holds = hold == Hold::Yes || rank.options.load(Ordering::Relaxed) & option::FAILS_IN_CALL != 0;
    while holds && rank.hold.load(Ordering::Acquire) != 0 {
        own.state.store(turn::IN_MPI, Ordering::Release);
        make_progress();
    }
}

/// Parks the calling thread at the end of its recording, until the launcher ends the process.
#[cold]
pub(super) fn park(pc: usize) -> ! {
    if let Some(slot) = turn_slot() {
        slot.pc.store(pc as u64, Ordering::Relaxed);
        slot.state.store(turn::PARKED, Ordering::Release);
    }
    outside::end_run();
    state::log::hold()
}

/// Lets the library advance this rank's pending operations, and pauses.
pub(super) fn make_progress() {
    if let Some(library) = library::get().filter(|_| has_world()) {
        let (abi, mut flag) = (library.abi, 0i32);
        // MPICH makes no progress in a probe on `MPI_COMM_SELF`, nor in one that finds a message.
        let probe = [abi.any_source as usize, UNUSED_TAG, library.comm_world, out(&mut flag), abi.status_ignore];
        // SAFETY: valid arguments. The calling thread is inside an MPI call of the program, so it may use MPI.
        unsafe { library.call(Helper::Iprobe, probe) };
    }
    pause();
}

/// Sleeps for a millisecond between two polls. Ends the process if its launcher is gone.
pub(super) fn pause() {
    syscall::futex_wait(&AtomicU32::new(0), 0, Some(1));
    state::log::exit_if_orphaned();
}
