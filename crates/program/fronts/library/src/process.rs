//! Which recorded process this one is.
//!
//! A forked child is named like a thread. A program that `exec` has started cannot be: a script that waits in a loop
//! starts another number of commands in each run. Such a program takes the first unclaimed recorded program with the
//! same executable, and prefers one with the most similar arguments, the same environment and the same standard output.

use crate::control::{self, Control, Slot};
use crate::tape::Writer;
use crate::thread::Name;
use crate::{ending, libc};
use core::cell::UnsafeCell;
use core::ffi::CStr;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use relive_sys::linux::constants::PR_SET_PTRACER;
use relive_sys::linux::identity;
use relive_sys::linux::syscall::{number, syscall6};
use relive_tape::control::{self as layout, slot};
use relive_tape::hash;
use relive_tape::header::{Ending, Header, Identity, Kind};

/// The number of a program that the recording does not have.
const UNKNOWN_PROGRAM: u64 = u64::MAX;
const NOT_STARTED: u64 = u64::MAX - 1;
const OPENING: u64 = u64::MAX;

/// The number of this program in its part.
static PROGRAM: AtomicU64 = AtomicU64::new(NOT_STARTED);
/// 0, then [`OPENING`], then the identity of the process whose [`STATE`] is complete.
static OPENED_BY: AtomicU64 = AtomicU64::new(0);
static STATE: StateCell = StateCell(UnsafeCell::new(State { first_thread: Name::ROOT, writer: None, slot: None }));

pub(crate) struct State {
    first_thread: Name,
    writer: Option<Writer>,
    pub(crate) slot: Option<Slot>,
}

struct StateCell(UnsafeCell<State>);

// SAFETY: the state is written only while the process has one thread, or by the thread that has set `OPENING`.
unsafe impl Sync for StateCell {}

impl State {
    /// Stores how the process ends.
    pub(crate) fn set_ending(&self, ending: Ending) {
        self.writer.iter().for_each(|writer| writer.set_ending(ending));
        self.slot.iter().for_each(|slot| slot.set(slot::ENDING, ending.to_word()));
    }
}

/// Whether the program has asked for the interface.
pub(crate) fn is_started() -> bool {
    PROGRAM.load(Relaxed) != NOT_STARTED
}

/// The state, if this process has a tape. The child of `vfork` has none, although it sees its parent's memory.
pub(crate) fn opened() -> Option<&'static State> {
    // SAFETY: a complete state is not written again in this process.
    identity::Identity::from_bits(OPENED_BY.load(Acquire)).is_caller().then(|| unsafe { &*STATE.0.get() })
}

/// The id of the tape of the thread with this path, or of the process that began as that thread.
pub(crate) fn tape_id(kind: Kind, path: u64) -> u64 {
    [PROGRAM.load(Relaxed), kind as u64, path].iter().fold(control::part(), |id, word| hash(id, &word.to_le_bytes()))
}

fn first_thread() -> Name {
    // SAFETY: the field is written only before the program uses the interface, and in a forked child.
    unsafe { (*STATE.0.get()).first_thread }
}

/// The id of this process's tape.
pub(crate) fn id() -> u64 {
    tape_id(Kind::Process, first_thread().path)
}

/// The header for a new tape of this process.
pub(crate) fn header(kind: Kind, name: &Name) -> Header {
    Header {
        length: 0,
        events: 0,
        ending: Ending::Unknown,
        kind,
        id: tape_id(kind, name.path),
        part: control::part(),
        process: id(),
        parent: name.parent.map_or(0, |path| tape_id(Kind::Thread, path)),
        program: PROGRAM.load(Relaxed),
        identity: Identity::default(),
        name: name.text.padded,
    }
}

/// Gives the program its number and its tape. The loader's lock keeps calls from overlapping.
pub(crate) fn start_program(control: Control) {
    if is_started() {
        return;
    }
    let mut command = [0; 4096];
    let command = libc::read_start(c"/proc/self/cmdline", &mut command);
    let identity = identify(command);
    // SAFETY: no other thread uses the state before the interface is handed out.
    let state = unsafe { &mut *STATE.0.get() };
    if control.is_replay() {
        reset_for_debugger(control);
        state.slot = claim(control, identity);
        PROGRAM.store(state.slot.map_or(UNKNOWN_PROGRAM, |slot| slot.get(slot::PROGRAM)), Relaxed);
    } else {
        PROGRAM.store(control.word(layout::PROGRAMS).fetch_add(1, Relaxed), Relaxed);
        let header = Header { identity, ..header(Kind::Process, &state.first_thread) };
        state.writer = Writer::create(control, &header).ok().flatten();
        state.writer.iter_mut().for_each(|writer| writer.append_bytes(command));
    }
    OPENED_BY.store(identity::Identity::of_caller().to_bits(), Release);
    ending::watch_exit();
    await_debugger(control);
}

/// Forgets the parent's tape. The child gets its own at its first event, because most children only call `exec`.
pub(crate) fn become_forked_child(name: Name) {
    if is_started() {
        // SAFETY: a forked child has one thread.
        unsafe { *STATE.0.get() = State { first_thread: name, writer: None, slot: None } };
        OPENED_BY.store(0, Release);
    }
}

/// Prepares the process for events. Called before a thread or processor opens its tape.
pub(crate) fn open(control: Control) {
    if OPENED_BY.compare_exchange(0, OPENING, Acquire, Relaxed).is_ok() {
        let state = STATE.0.get();
        // SAFETY: this thread has set `OPENING`, and other threads read only `first_thread` meanwhile.
        unsafe {
            if control.is_replay() {
                (*state).slot = control.find(id()).filter(|slot| slot.claim());
            } else {
                (*state).writer = Writer::create(control, &header(Kind::Process, &first_thread())).ok().flatten();
            }
        }
        await_debugger(control);
        OPENED_BY.store(identity::Identity::of_caller().to_bits(), Release);
    }
    while OPENED_BY.load(Acquire) == OPENING {
        libc::sleep(1);
    }
    ending::watch_crashes();
}

fn identify(command: &[u8]) -> Identity {
    let mut link = [0; 4096];
    let executable = libc::read_link(c"/proc/self/exe", &mut link).rsplit(|&byte| byte == b'/').next();
    let executable = hash(0, executable.unwrap_or_default());
    let mut environment = 0u64;
    // SAFETY: `environ` is null or a null-terminated array of C strings.
    unsafe {
        let mut entry = libc::environ;
        while !entry.is_null() && !(*entry).is_null() {
            let text = CStr::from_ptr(*entry).to_bytes();
            if !text.starts_with(layout::VARIABLE.to_bytes()) && !text.starts_with(b"LD_PRELOAD=") {
                // A sum, because shells reorder the variables.
                environment = environment.wrapping_add(hash(0, text));
            }
            entry = entry.add(1);
        }
    }
    let mut words = [0; 8];
    for (index, word) in command.split(|&byte| byte == 0).skip(1).enumerate() {
        words[index % words.len()] ^= hash(0, word) as u8;
    }
    let output = hash(0, libc::read_link(c"/proc/self/fd/1", &mut link));
    [executable, hash(0, command), environment, output, u64::from_le_bytes(words)]
}

fn claim(control: Control, identity: Identity) -> Option<Slot> {
    let difference = |slot: Slot, at: usize| slot.get(slot::IDENTITY + 8 * at) ^ identity[at];
    let is_candidate = |&slot: &Slot| {
        slot.is(Kind::Process)
            && slot.get(slot::PART) == control::part()
            && slot.get(slot::PID) == 0
            && difference(slot, 0) == 0
    };
    let distance = |&slot: &Slot| {
        let [arguments, environment, output] = [1, 2, 3].map(|at| difference(slot, at) != 0);
        let words = difference(slot, 4).to_le_bytes().into_iter().filter(|&byte| byte != 0).count();
        (arguments, words, environment, output, slot.get(slot::PROGRAM))
    };
    loop {
        let best = control.slots().filter(is_candidate).min_by_key(distance);
        if best.is_none_or(Slot::claim) {
            return best;
        }
    }
}

/// Undoes what an earlier `run` in gdb has left in the control block.
fn reset_for_debugger(control: Control) {
    if libc::variable(layout::RESTART_VARIABLE).is_none() {
        return;
    }
    // SAFETY: the program's own code has not run yet. Its children must not inherit the variable.
    unsafe { libc::unsetenv(layout::RESTART_VARIABLE.as_ptr()) };
    for slot in control.slots() {
        for field in [slot::DONE, slot::PID, slot::WAITERS, slot::ENDING] {
            slot.set(field, 0);
        }
    }
    control.word(layout::FAILURE).store(0, Release);
}

/// If the user wants to debug this process, waits until the launcher has attached gdb.
fn await_debugger(control: Control) {
    let is_paused = || control.word(layout::PAUSED).load(Acquire) == id();
    if is_paused() {
        // SAFETY: the call takes no pointer. Under Yama it lets the launcher's child gdb attach.
        unsafe { syscall6(number::PRCTL, PR_SET_PTRACER, control.launcher() as usize, 0, 0, 0, 0) };
    }
    while is_paused() {
        // The wait for gdb to attach has no limit.
        control.pause(5);
    }
}
