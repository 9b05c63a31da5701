//! Support for the MPI library, which runs opaque (see `opaque`). Starts the library's threads, and keeps
//! its changes to libc's state out of a self-contained trace, whose replay does not run the library.

mod environment;

use crate::lazy_init::preinit_before_mpi;
use crate::real::{Object, Real, look_up_all};
use crate::threads::stack::load_unwinder;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ffi::{CStr, c_int};
use core::sync::atomic::{AtomicU8, AtomicU32, Ordering};
pub(crate) use environment::{put_variable, remove_variable, set_variable};
use relive_rt::gate::steering::{Hooks, steering};
use relive_rt::state::{opaque, thread};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::syscall;
use relive_sys::trampoline;

pub(crate) static HOOKS: Hooks = Hooks { keeping_libc_state };

/// Whether the caller is the MPI library, and a self-contained trace is being recorded.
#[inline]
pub(crate) fn is_absent_in_replay() -> bool {
    opaque::is_on() && steering().is_self_contained()
}

/// Whether the calling thread is inside `pthread_create` in a self-contained trace. There libc allocates a table with
/// an entry for each module that has thread-local variables, and the replay lacks the library's plug-ins.
#[inline]
pub(crate) fn sizes_depend_on_library() -> bool {
    steering().is_self_contained() && thread::current_if_known().is_some_and(|thread| !thread.newborn.get().is_null())
}

/// Runs `MPI_Init` or `MPI_Finalize`. Changes that the program can see are made afterwards, as if by the program.
fn keeping_libc_state(call: &mut dyn FnMut()) {
    preinit_before_mpi();
    look_up_all();
    load_unwinder();
    crate::heap::loader::separate();
    crate::heap::foreign::separate();
    let before = environment::current();
    call();
    let mut changes = Vec::from(BUFFERING.each_ref().map(|mode| mode.swap(UNCHANGED, Ordering::Relaxed)));
    environment::describe_change(before, &mut changes);
    steering().exchange(&mut changes);
    let Some((modes, variables)) = changes.split_first_chunk::<2>() else { return };
    for (stream, &mode) in standard_streams().into_iter().zip(modes).filter(|&(_, &mode)| mode != UNCHANGED) {
        static SETVBUF: Real = Real::new(c"setvbuf", None);
        type SetVBuf = unsafe extern "C" fn(Object, usize, c_int, usize) -> c_int;
        // SAFETY: libc's function has this signature; a live stream, and no buffer of the caller's.
        unsafe { core::mem::transmute::<usize, SetVBuf>(SETVBUF.address())(stream, 0, mode.into(), 0) };
    }
    environment::apply(variables);
}

static RANDOM: AtomicU32 = AtomicU32::new(1);

/// `srand` for the library, which must not change the sequence that the program draws.
pub(crate) fn seed_random(seed: u32) {
    RANDOM.store(seed, Ordering::Relaxed);
}

/// `rand` for the library.
pub(crate) fn draw_random() -> c_int {
    (relive_trace::mpi::mix(RANDOM.fetch_add(1, Ordering::Relaxed), 0) >> 1) as c_int
}

const UNCHANGED: u8 = u8::MAX;
/// The modes of `setvbuf` that the library has asked for, for `stdout` and `stderr`.
static BUFFERING: [AtomicU8; 2] = [const { AtomicU8::new(UNCHANGED) }; 2];

fn standard_streams() -> [Object; 2] {
    unsafe extern "C" {
        static stdout: Object;
        static stderr: Object;
    }
    // SAFETY: libc's variables.
    unsafe { [stdout, stderr] }
}

/// If the library calls the function `name` to change the buffering of a standard stream, notes the change for
/// [`keeping_libc_state`] and returns `true`. MPICH does that in `MPI_Init`.
pub(crate) fn defers_buffering(name: &CStr, arguments: &[usize; 6]) -> bool {
    const BY_LINE: u8 = 1;
    const NOT_AT_ALL: u8 = 2;
    let mode = match name.to_bytes() {
        b"setvbuf" => arguments[2] as u8,
        b"setbuf" if arguments[1] == 0 => NOT_AT_ALL,
        b"setlinebuf" => BY_LINE,
        _ => return false,
    };
    let index = standard_streams().iter().position(|stream| stream.addr() == arguments[0]);
    index.inspect(|&index| BUFFERING[index].store(mode, Ordering::Relaxed)).is_some()
}

/// The signals that the library's threads block, so that the kernel delivers them to a thread of the program: all but
/// faults, `SIGABRT`, `SIGSYS`, and the two that glibc uses.
const PROGRAMS_SIGNALS: u64 = !(0b1_1111 << 3 | 1 << 10 | 0b111 << 30);

/// Makes the thread that the library is about to create opaque. `start` is the argument that holds its start routine.
/// Returns the signal mask that the creator must go back to.
pub(crate) fn prepare_thread(frame: &mut Frame, start: usize) -> u64 {
    let routine = Box::into_raw(Box::new([frame.args[start], frame.args[start + 1]]));
    (frame.args[start], frame.args[start + 1]) = (run_thread as *const () as usize, routine.expose_provenance());
    let mask = syscall::block_signals();
    syscall::set_signal_mask(mask | PROGRAMS_SIGNALS);
    mask
}

trampoline!(private run_thread, before_run, after_run);

unsafe extern "C" fn before_run(frame: *mut Frame) -> usize {
    opaque::enter();
    // SAFETY: the trampoline's frame; its argument is the box that `prepare_thread` made.
    unsafe {
        let [start, argument] = *Box::from_raw((*frame).args[0] as *mut [usize; 2]);
        (*frame).args[0] = argument;
        start
    }
}

unsafe extern "C" fn after_run(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { (*frame).result }
}
