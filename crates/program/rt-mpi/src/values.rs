//! The values besides messages that MPI programs branch on: clocks, the process id and random seeds.
//!
//! An order trace records no system calls, so these functions of libc are intercepted like MPI's, and their results go
//! into the MPI log. A replay calls the real function too, and then overwrites its result. A self-contained trace has
//! the system calls instead; but one that is derived stores the values that the order trace imposed.
//!
//! Values are not logged while constructors of shared libraries run. The MPI library's are among them, and need the
//! real time and the real process id.

use super::{Role, contained, holds_order, log, openmp, per_thread, records_order, role};
use core::ffi::CStr;
use core::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use relive_rt::environment::dispatch;
use relive_rt::lifecycle;
use relive_rt::state::control::{self, Mode};
use relive_rt::state::thread;
use relive_sys::interpose::stubs::{self, Entered};
use relive_sys::linux::constants::P_PID;
use relive_sys::linux::syscall;
use relive_trace::control::flag;
use relive_trace::mpi::entry::{BYTES_MAX, Entry};

/// What a function returns, and where.
#[derive(Clone, Copy, Debug)]
enum Shape {
    /// Its result.
    Result,
    /// `getpid`.
    ProcessId,
    /// `time`: its result, which it also stores unless its argument is null.
    Seconds,
    /// Seconds and a fraction, written to the argument at this index if the result is not negative. The second field is
    /// the fraction's units per second.
    Time(usize, i64),
    /// Its result, and, if that is not negative, a structure: the index of the argument that points to it, and its
    /// size.
    Structure(usize, usize),
    /// As many bytes at its first argument as its result says.
    Filled,
    /// As many bytes at its first argument as its second asks for.
    Requested,
}

/// A function whose value is logged. Its index in [`SOURCES`] is its series in the log, and so part of the trace
/// format.
#[derive(Debug)]
pub(super) struct Source {
    symbol: &'static CStr,
    shape: Shape,
}

const fn source(symbol: &'static CStr, shape: Shape) -> Source {
    Source { symbol, shape }
}

const NANOSECONDS: i64 = 1_000_000_000;
/// The series of `MPI_Wtime` and `MPI_Wtick`.
pub(super) const MPI_TIME: u8 = 0;

static SOURCES: [Source; 15] = [
    source(c"MPI_Wtime", Shape::Result),
    source(c"clock_gettime", Shape::Time(1, NANOSECONDS)),
    source(c"gettimeofday", Shape::Time(0, 1_000_000)),
    source(c"timespec_get", Shape::Time(0, NANOSECONDS)),
    source(c"time", Shape::Seconds),
    source(c"clock", Shape::Result),
    source(c"times", Shape::Structure(0, 32)),
    source(c"getrusage", Shape::Structure(1, 144)),
    source(c"getpid", Shape::ProcessId),
    source(c"getrandom", Shape::Filled),
    source(c"getentropy", Shape::Requested),
    source(c"arc4random", Shape::Result),
    source(c"arc4random_buf", Shape::Requested),
    source(c"arc4random_uniform", Shape::Result),
    // std::random_device::_M_getval()
    source(c"_ZNSt13random_device9_M_getvalEv", Shape::Result),
];

pub(super) fn name_of_series(series: u8) -> &'static str {
    SOURCES.get(usize::from(series)).and_then(|source| source.symbol.to_str().ok()).unwrap_or("an unknown value")
}

/// Whether this session logs these values.
pub(super) fn applies() -> bool {
    is_of_order_trace() || role() != Role::None && holds_order()
}

/// Whether the session has an order trace, or a trace that was derived.
pub(super) fn is_of_order_trace() -> bool {
    matches!(role(), Role::RecordOrder | Role::ReplayOrder) || role() != Role::None && control::has_flag(flag::GUIDED)
}

/// Whether the module with this name may define one of the functions.
pub(super) fn may_define(module: &[u8]) -> bool {
    applies() && (module.starts_with(b"libc.so") || module.starts_with(b"libstdc++.so"))
}

pub(super) fn find(symbol: &[u8]) -> Option<&'static Source> {
    SOURCES[1..].iter().find(|source| source.symbol.to_bytes() == symbol)
}

static PROGRAM_RUNS: AtomicBool = AtomicBool::new(false);

/// Called once the constructors of the program's shared libraries have run.
pub(super) fn program_starts() {
    PROGRAM_RUNS.store(true, Ordering::Relaxed);
}

/// The calling thread enters (`true`) or leaves `dlopen`.
pub(super) fn set_loading(enters: bool) {
    if let Some(thread) = thread::current_if_known().filter(|_| role() != Role::None) {
        super::STATE.of(thread).loading.update(|depth| if enters { depth + 1 } else { depth.saturating_sub(1) });
    }
}

/// Whether the calling thread belongs to a rank, and runs constructors of shared libraries.
pub(super) fn runs_constructors() -> bool {
    role() != Role::None && (!PROGRAM_RUNS.load(Ordering::Relaxed) || super::is_loading())
}

/// Whether the values that the calling thread reads now are logged.
pub(super) fn is_logged() -> bool {
    let Some(thread) = thread::current_if_known().filter(|_| PROGRAM_RUNS.load(Ordering::Relaxed)) else {
        return false;
    };
    lifecycle::init_fork_child(thread);
    control::mode() != Mode::Off && per_thread().loading.get() == 0
}

/// Logs `value`, or replaces it by the logged one.
pub(super) fn logged_number(series: u8, value: i64, pc: usize) -> i64 {
    if records_order() {
        log::append(&Entry::Number { series, value });
    } else if role().follows() {
        let wanted = |entry| match entry {
            Entry::Number { series: recorded, value } if recorded == series => Some(value),
            _ => None,
        };
        return log::take(&name_of_series(series), pc, wanted).unwrap_or(value);
    }
    value
}

/// Like [`logged_number`], but a derived trace also stores the result.
fn number(series: u8, value: i64, pc: usize) -> i64 {
    let mut bytes = logged_number(series, value, pc).to_le_bytes();
    keep_in_derived(&mut bytes);
    i64::from_le_bytes(bytes)
}

/// Like [`number`], for bytes.
fn bytes(name: &str, bytes: &mut [u8], pc: usize) {
    for part in bytes.chunks_mut(BYTES_MAX) {
        if records_order() {
            log::append(&Entry::Bytes(part));
        } else if role().follows() {
            let length = part.len();
            let wanted = |entry| {
                if let Entry::Bytes(recorded) = entry { Some(recorded).filter(|it| it.len() == length) } else { None }
            };
            log::take(&name, pc, wanted).inspect(|recorded| part.copy_from_slice(recorded));
        }
    }
    keep_in_derived(bytes);
}

fn keep_in_derived(bytes: &mut [u8]) {
    if control::has_flag(flag::GUIDED) {
        let mut stored = bytes.to_vec();
        contained::exchange(&mut stored);
        bytes.iter_mut().zip(stored).for_each(|(to, byte)| *to = byte);
    }
}

/// `omp_get_wtime` of LLVM's OpenMP runtime, whose own reads of the clock are not logged.
///
/// # Safety
/// `real` must be that function.
pub(super) unsafe fn openmp_time(real: usize, entered: &Entered) -> usize {
    // SAFETY: guaranteed by the caller.
    let bits = unsafe { stubs::call(real, &entered.arguments, 0).float };
    if is_logged() { number(MPI_TIME, bits as i64, entered.pc) as usize } else { bits }
}

/// The process id that `getpid` returned last, which in a replay is the recorded one.
static SHOWN_PID: AtomicI32 = AtomicI32::new(0);

/// # Safety
/// The arguments must be valid for the function at `real`.
pub(super) unsafe fn intercept(source: &'static Source, real: usize, entered: &Entered) -> usize {
    let (arguments, pc) = (&entered.arguments, entered.pc);
    // SAFETY: guaranteed by the caller.
    let result = unsafe { stubs::call(real, arguments, 0).word };
    if !is_logged() || openmp::is_in_llvm(pc) {
        return result;
    }
    let series = SOURCES.iter().position(|known| core::ptr::eq(known, source)).unwrap_or(0) as u8;
    let number = |value: i64| number(series, value, pc);
    // SAFETY: the function has just written these bytes.
    let written = |at: usize, length| unsafe {
        if arguments[at] != 0 {
            bytes(name_of_series(series), core::slice::from_raw_parts_mut(arguments[at] as *mut u8, length), pc);
        }
    };
    match source.shape {
        Shape::Result => return number(result as i64) as usize,
        Shape::ProcessId => {
            let pid = number((result as i32).into()) as i32;
            SHOWN_PID.store(pid, Ordering::Relaxed);
            return pid as usize;
        }
        Shape::Seconds => {
            let seconds = number(result as i64);
            // SAFETY: null, or where the function has stored its result.
            unsafe { (arguments[0] as *mut i64).as_mut() }.into_iter().for_each(|stored| *stored = seconds);
            return seconds as usize;
        }
        // `arc4random_buf` returns nothing, and `getentropy` fails only for a bad argument.
        Shape::Requested if source.symbol != c"getentropy" || result as i32 == 0 => written(0, arguments[1]),
        _ if result as u32 == u32::MAX => {}
        Shape::Time(at, units) => {
            // SAFETY: null, or the two words that the function has written.
            if let Some([seconds, fraction]) = unsafe { (arguments[at] as *mut [i64; 2]).as_mut() } {
                let time = number(*seconds * units + *fraction);
                (*seconds, *fraction) = (time.div_euclid(units), time.rem_euclid(units));
            }
        }
        Shape::Structure(at, length) => {
            written(at, length);
            return number(result as i64) as usize;
        }
        Shape::Filled => written(0, result),
        Shape::Requested => {}
    }
    result
}

/// The descriptor on which the program opened `/dev/random` or `/dev/urandom` last; -1 once that is closed.
/// Descriptor numbers differ in a replay, but the order of opens and reads does not.
static RANDOM_DEVICE: AtomicI32 = AtomicI32::new(-1);

/// The program has opened the file at `path` as `fd`.
///
/// # Safety
/// `path` must be a string if `fd` is not negative.
#[inline]
pub(super) unsafe fn opened(path: usize, fd: i32) {
    if role() == Role::None || fd < 0 || thread::current_if_known().is_none() {
        return;
    }
    // SAFETY: guaranteed by the caller.
    if matches!(unsafe { CStr::from_ptr(path as *const _) }.to_bytes(), b"/dev/random" | b"/dev/urandom") {
        RANDOM_DEVICE.store(fd, Ordering::Relaxed);
    }
}

/// Whether the program has `/dev/random` or `/dev/urandom` open.
#[inline]
pub(super) fn reads_random_device() -> bool {
    RANDOM_DEVICE.load(Ordering::Relaxed) >= 0
}

/// The program closes `fd`.
#[inline]
pub(super) fn closed(fd: i32) {
    if RANDOM_DEVICE.load(Ordering::Relaxed) == fd {
        RANDOM_DEVICE.store(-1, Ordering::Relaxed);
    }
}

/// The program has read `length` bytes from `fd` to `address`, by `read` or `fread`.
///
/// # Safety
/// The call must have written these bytes.
#[inline]
pub(super) unsafe fn has_read(fd: i32, address: usize, length: usize, pc: usize) {
    if fd >= 0 && fd == RANDOM_DEVICE.load(Ordering::Relaxed) && applies() && is_logged() {
        // SAFETY: guaranteed by the caller.
        bytes("a read from /dev/urandom", unsafe { core::slice::from_raw_parts_mut(address as *mut u8, length) }, pc);
    }
}

/// The process that the program means by `pid` when it sends a signal; `None` if the signal must not be sent. A replay
/// shows the recorded process id, which by now may belong to an unrelated process.
pub(super) fn signal_target(pid: i32) -> Option<i32> {
    if pid <= 0 || !is_of_order_trace() || role() == Role::RecordOrder || thread::current_if_known().is_none() {
        return Some(pid);
    }
    if pid == SHOWN_PID.load(Ordering::Relaxed) {
        return Some(dispatch::program_pid() as i32);
    }
    let is_ours = |slot: &relive_trace::control::ProcessSlot| slot.pid.load(Ordering::Relaxed) == pid as u32;
    (role() == Role::ReplayContained || control::control_block().processes.iter().any(is_ours) || is_child(pid))
        .then_some(pid)
}

/// Whether `pid` is a child of this process that has not been reaped.
fn is_child(pid: i32) -> bool {
    /// `WNOHANG | WEXITED | WNOWAIT`
    const OPTIONS: usize = 1 | 4 | 0x100_0000;
    let mut info = [0u64; 16];
    // SAFETY: the kernel writes a `siginfo_t`, and leaves the child as it is.
    unsafe {
        syscall::syscall6(syscall::number::WAITID, P_PID, pid as usize, info.as_mut_ptr().addr(), OPTIONS, 0, 0) == 0
    }
}
