//! Intercepts the vDSO functions, which return the time and the CPU number without a system call.
//!
//! During recording the vDSO's own `clock_gettime` still supplies the time where possible: servers read the clock
//! several times per request, and a system call takes ten times as long.

use super::fast_path;
use crate::environment::ordering::timed_waits;
use crate::environment::seccomp::enforcement::filtered_call;
use crate::scheduler;
use crate::state::slow_path;
use crate::state::thread::Thread;
use crate::stream::writer;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_patch::nondet::tsc_trap;
use relive_patch::vdso::Vdso;
use relive_sys::abi::tls;
use relive_sys::front;
use relive_sys::linux::constants::AT_SYSINFO_EHDR;
use relive_sys::linux::constants::neg_errno::ENOSYS;
use relive_sys::linux::signal::Context;
use relive_sys::linux::syscall::number::{CLOCK_GETRES, CLOCK_GETTIME, GETCPU, GETTIMEOFDAY, TIME};
use relive_sys::linux::syscall::syscall6;

type Function = unsafe extern "C" fn();

/// The address of the vDSO's original `clock_gettime`; 0 if it is unavailable or makes a system call anyway.
static VDSO_CLOCK_GETTIME: AtomicUsize = AtomicUsize::new(0);
/// The start and end of the vDSO, set once its `clock_gettime` may be called.
static VDSO_RANGE: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];

const REALTIME: usize = 0;
const REALTIME_COARSE: usize = 5;

/// Whether `pc` is in the vDSO. A thread there is reading the clock for the runtime, and counts as being in the
/// runtime's code.
pub fn is_in_vdso(pc: usize) -> bool {
    (VDSO_RANGE[0].load(Relaxed)..VDSO_RANGE[1].load(Relaxed)).contains(&pc)
}

/// Handles a system call made by the vDSO's `clock_gettime`, which happens if this machine's clock source needs one.
/// Stops using that function; [`read_clock`] records the result.
///
/// # Safety
/// `context` must be that of such a call.
pub(crate) unsafe fn handle_fallback_syscall(context: &mut Context) {
    VDSO_CLOCK_GETTIME.store(0, Relaxed);
    let [clock, into, ..] = context.arguments();
    // SAFETY: these are the arguments that `read_clock` passed.
    context.set_result(unsafe { syscall6(CLOCK_GETTIME, clock, into, 0, 0, 0, 0) });
}

/// Answers and records a common clock read through the vDSO. Returns `None` if the caller must make the system call.
///
/// # Safety
/// The arguments must be valid for the system call.
#[inline(always)]
unsafe fn read_clock(number: usize, a: usize, b: usize) -> Option<isize> {
    let (clock, into) = match (number, a as u32, b) {
        // Excludes the CPU-time clocks.
        (CLOCK_GETTIME, clock @ (0 | 1 | 4..=7), 1..) => (clock as usize, b),
        (GETTIMEOFDAY, _, 0) if a != 0 => (REALTIME, a),
        (TIME, ..) => (REALTIME_COARSE, a),
        _ => return None,
    };
    let function = VDSO_CLOCK_GETTIME.load(Relaxed);
    // A deferred signal can be delivered at a system call, but not on this path.
    let has_deferred_signal = tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL != 0;
    if function == 0 || tsc_trap::is_on() || has_deferred_signal {
        return None;
    }
    let thread = fast_path::recording()?;
    let mut now = [0isize; 2];
    // SAFETY: the vDSO's `clock_gettime` has this signature.
    if unsafe {
        core::mem::transmute::<usize, unsafe extern "C" fn(usize, &mut [isize; 2]) -> i32>(function)(clock, &mut now)
    } != 0
    {
        return None;
    }
    if spins(thread, now) {
        return None;
    }
    let (result, bytes) = if number == TIME { (now[0], if into == 0 { 0 } else { 8 }) } else { (0, size_of_val(&now)) };
    if number == GETTIMEOFDAY {
        now[1] /= 1000;
    }
    // SAFETY: `now` is a local, and the caller guarantees `into`. A bad address faults after the record is written, as
    // it will in replay.
    unsafe {
        writer::append_single(thread, number, result, [now.as_ptr().expose_provenance(), bytes]);
        if into != 0 {
            core::ptr::copy_nonoverlapping(now.as_ptr().cast::<u8>(), into as *mut u8, bytes);
        }
    }
    timed_waits::note_clock_read(thread, number);
    Some(result)
}

/// Whether the thread has read the clock too often in this millisecond. A thread that spins on the clock would fill the
/// trace at 400 MB/s, and loses nothing by taking the slower system call.
fn spins(thread: &Thread, [seconds, nanoseconds]: [isize; 2]) -> bool {
    const READS_PER_MS_MAX: u32 = 2048;
    let millisecond = (seconds << 10 | nanoseconds >> 20) as u32;
    let (last, count) = thread.vdso_clock_reads.get();
    thread.vdso_clock_reads.set((millisecond, if last == millisecond { count + 1 } else { 0 }));
    thread.vdso_clock_reads.get().1 >= READS_PER_MS_MAX
}

/// Whether the kernel's vDSO would make the system call. It passes on the clocks of CPU time and of alarms.
pub(crate) fn is_passed_on(number: usize, arguments: &[usize; 6]) -> bool {
    matches!(number, CLOCK_GETTIME | CLOCK_GETRES) && !matches!(arguments[0] as i32, 0 | 1 | 4..=7 | 11)
}

/// Answers a call of the vDSO by a system call. A seccomp filter sees only those that it would see natively.
///
/// # Safety
/// The arguments must be valid for the system call.
unsafe fn ask_kernel(number: usize, arguments: [usize; 6]) -> isize {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if is_passed_on(number, &arguments) { filtered_call(number, arguments) } else { super::call(number, arguments) }
    }
}

macro_rules! answers {
    ($($function:ident = $number:ident;)*) => {
        $(
            mod $function {
                pub(crate) unsafe extern "C" fn ask(a: usize, b: usize, c: usize) -> isize {
                    // SAFETY: the program's own arguments.
                    unsafe {
super::read_clock(super::$number, a, b).unwrap_or_else(|| super::ask_kernel(super::$number, [a, b, c, 0, 0, 0]))
}
                }
            }
            front!(private $function, $function::ask);
        )*
    };
}

answers! {
    gettimeofday = GETTIMEOFDAY;
    time = TIME;
    clock_gettime = CLOCK_GETTIME;
    clock_getres = CLOCK_GETRES;
    getcpu = GETCPU;
}

/// Replaces the vDSO's `getrandom`, whose output depends on state that the kernel changes at any time. `ENOSYS` makes
/// libc use the system call.
unsafe extern "C" fn has_no_random() -> isize {
    ENOSYS
}
front!(private no_random, has_no_random);

/// Redirects the vDSO's functions.
///
/// # Safety
/// Call only at start-up. `auxiliary` must be the process's auxiliary vector or null.
pub(crate) unsafe fn start(auxiliary: *const [usize; 2]) {
    let mut at = auxiliary;
    // SAFETY: guaranteed by the caller; the vector ends with an entry of type 0.
    let page = unsafe {
        loop {
            if at.is_null() || (*at)[0] == 0 {
                return;
            }
            if (*at)[0] == AT_SYSINFO_EHDR {
                break (*at)[1];
            }
            at = at.add(1);
        }
    };
    let replaced: [(&[u8], Function); 6] = [
        (b"__vdso_getrandom", no_random),
        (b"__vdso_gettimeofday", gettimeofday),
        (b"__vdso_time", time),
        (b"__vdso_clock_gettime", clock_gettime),
        (b"__vdso_clock_getres", clock_getres),
        (b"__vdso_getcpu", getcpu),
    ];
    // SAFETY: `page` is the vDSO, and no other thread runs yet.
    unsafe {
        let image = Vdso::at(page);
        scheduler::note_vdso(&image.range());
        let found = |(name, function): (&[u8], Function)| Some((image.find(name)?, function as usize));
        if let Some(kept) = image.redirect(replaced.into_iter().filter_map(found), image.find(b"__vdso_clock_gettime"))
        {
            VDSO_RANGE[0].store(image.range().start, Relaxed);
            VDSO_RANGE[1].store(image.range().end, Relaxed);
            VDSO_CLOCK_GETTIME.store(kept, Relaxed);
        }
    }
}
