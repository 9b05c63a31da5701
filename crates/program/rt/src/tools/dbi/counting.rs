//! Counts one thread's executions of an instruction, to reach a race quickly in a replay under gdb.
//!
//! gdb takes half a millisecond per breakpoint hit, which adds up to an hour for a loop over a large array. After its
//! last event before the race, this one thread therefore runs translated and counts by itself. Before the final
//! execution it notifies gdb and continues natively, with all its registers, straight into the breakpoint.
//!
//! Other threads may change code without notice, so every translated block verifies its source bytes before it runs. At
//! a user's breakpoint, or at code that cannot be translated, the thread leaves the translator early and gdb counts the
//! rest.

use super::{Process, engine};
use crate::state::control;
use core::ptr::{self, NonNull};
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU8, AtomicU32, AtomicU64};
use relive_dbi::{Context, Engine, Error, EventAction, Flow, Host, Reserve, Site, Tool, Treatment, read_own_memory};
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::signal::{self, Info, is_own_code};
use relive_sys::linux::syscall::gettid;
use relive_sys::linux::syscall::number::{CLONE, CLONE3, FORK, VFORK};
use relive_trace::control::STOPS;

const BREAKPOINT: u8 = 0xCC;
/// `syscall` and `ud2`, whose signals relive's own handlers take.
const HANDLED_TRAPS: [[u8; 2]; 2] = [[0x0F, 0x05], [0x0F, 0x0B]];
/// The length of the longest x86 instruction.
const INSTRUCTION_BYTES_MAX: u64 = 15;
/// The system calls that would bring other threads into the translator.
const NATIVE_CALLS: [usize; 4] = [CLONE, CLONE3, FORK, VFORK];

static ENGINES: [AtomicPtr<Engine<Counter, HitTool>>; STOPS] = [const { AtomicPtr::new(ptr::null_mut()) }; STOPS];
/// The program's original byte at each of the [`breakpoint_addresses`], once known.
static PRISTINE: [AtomicU8; 2 * STOPS] = [const { AtomicU8::new(BREAKPOINT) }; 2 * STOPS];

/// The sorted addresses at which gdb sets breakpoints for the race. One thread's breakpoints must not stop the other's
/// counting.
fn breakpoint_addresses() -> [u64; 2 * STOPS] {
    let [first, second] = control::control_block().stops;
    let mut addresses = [first.instruction, first.counted, second.instruction, second.counted];
    addresses.sort_unstable();
    addresses
}

/// Saves the bytes that those breakpoints will overwrite.
pub(crate) fn remember_code() {
    for (breakpoint, pristine) in breakpoint_addresses().into_iter().zip(&PRISTINE) {
        let mut byte = [BREAKPOINT];
        read_own_memory(breakpoint, &mut byte);
        if byte != [BREAKPOINT] {
            pristine.store(byte[0], Relaxed);
        }
    }
}

/// A tool that calls the host at the instruction with this address, and at every trap.
struct HitTool(u64);

impl Tool for HitTool {
    fn treatment(&self, site: &Site<'_>) -> Treatment {
        if site.ip() == self.0 || site.flow() == Flow::Trap { Treatment::Event } else { Treatment::Copy }
    }

    fn keeps_dead_values(&self) -> bool {
        true
    }
}

struct Counter {
    counted: u64,
    /// The number of executions still to come, including the racing one.
    left: AtomicU64,
    /// The thread's kernel id while it counts, and 0 afterwards.
    thread: AtomicU32,
    /// True if the thread has made a system call since it last executed the counted instruction.
    has_called: AtomicBool,
    notify: extern "C" fn(u64),
}

impl Counter {
    fn hand_to_debugger(&self) {
        self.thread.store(0, Relaxed);
        (self.notify)(self.left.load(Relaxed));
    }
}

impl Host for Counter {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        let length = Process.read(address, into);
        for (breakpoint, pristine) in breakpoint_addresses().into_iter().zip(&PRISTINE) {
            if let Some(byte @ &mut BREAKPOINT) = into.get_mut(breakpoint.wrapping_sub(address) as usize) {
                *byte = pristine.load(Relaxed);
            }
        }
        length
    }

    fn is_outside(&self, _address: u64) -> bool {
        false
    }

    fn event(&self, context: &mut Context) -> EventAction {
        let (ip, left) = (context.ip, self.left.load(Relaxed));
        let is_hit = ip == self.counted;
        let leaves = if is_hit {
            left == 1
        } else {
            let mut bytes = [0; 2];
            self.read(ip, &mut bytes);
            !HANDLED_TRAPS.contains(&bytes)
                || is_own_code(ip as usize) && NATIVE_CALLS.contains(&(context.general[0] as usize))
        };
        if leaves {
            self.hand_to_debugger();
            return EventAction::Leave;
        }
        self.left.store(left - u64::from(is_hit), Relaxed);
        self.has_called.store(!is_hit, Relaxed);
        EventAction::Execute
    }

    fn thread_memory(&self, reserve: Reserve) -> Option<NonNull<u8>> {
        Process.thread_memory(reserve)
    }

    fn lost(&self, _ip: u64, _why: Error) {
        self.hand_to_debugger();
    }
}

/// Makes the calling thread count the executions for the session's stop `which`, once this call returns. The thread
/// calls `notify` once, with the number of executions left to the debugger. Returns `None`, and never calls `notify`,
/// if there is not enough memory.
pub(crate) fn begin(which: usize, notify: extern "C" fn(u64)) -> Option<()> {
    let stop = control::control_block().stops[which];
    let (left, thread) = (stop.count.into(), gettid().into());
    let counter = Counter { counted: stop.counted, left, thread, has_called: true.into(), notify };
    let engine = runtime_stack::with(|| engine(counter, HitTool(stop.counted))).ok()?;
    let mut from = 0;
    for breakpoint in breakpoint_addresses().into_iter().chain([u64::MAX]) {
        if from < breakpoint {
            engine.watch(&(from..breakpoint));
        }
        from = breakpoint.saturating_add(INSTRUCTION_BYTES_MAX);
    }
    ENGINES[which].store(ptr::from_ref(engine).cast_mut(), Release);
    // SAFETY: the counter leaves the translator before any of `NATIVE_CALLS`, and relive's signal handlers, which run
    // before the program's, call `in_handler`.
    unsafe { engine.begin_single_thread(true) }.inspect_err(|_| engine.host().thread.store(0, Relaxed)).ok()
}

/// Called first in every signal handler, so that a counting thread keeps counting there. `is_fault` is true if the
/// thread's own instruction raised the signal.
#[inline]
pub fn in_handler(info: &mut Info, context: &mut signal::Context, is_fault: bool) {
    // SAFETY: the pointer is null or refers to an engine that is never freed.
    for engine in ENGINES.iter().filter_map(|engine| unsafe { engine.load(Acquire).as_ref() }) {
        let Counter { thread, has_called, .. } = engine.host();
        // Any other signal is external and is ignored. Rewinding to before the instruction for it would count an
        // execution twice.
        if thread.load(Relaxed) == gettid() && (is_fault || has_called.load(Relaxed)) {
            // SAFETY: this is the thread that started counting, and it has not left the translator.
            unsafe { engine.take_handler(info, context) };
        }
    }
}
