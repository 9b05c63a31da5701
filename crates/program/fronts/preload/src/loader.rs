//! Interceptors of `dlopen` and related functions.
//!
//! Library constructors and destructors run under the dynamic linker's lock, and `dl_iterate_phdr` callbacks under the
//! lock of its module list. Both are ordered by an event on entry and one on exit. So are symbol lookups, which take
//! the dynamic linker's lock: in replay, a thread that holds it inside `dlopen` may have to wait for the next event of
//! a thread that does a lookup.
//!
//! libc's `dlopen` and `dlsym` identify the calling module by their return address, to use its `RUNPATH` and `$ORIGIN`
//! or to search the modules after it. So the real function is given a return address that points to a `ret` instruction
//! in the caller's module, and that instruction returns to the interceptor.

mod section;

use crate::libc_state::{is_parallel, thread_mode};
use crate::real::{Real, are_all_looked_up, interceptor_of, look_up_all};
use crate::variadic::{Call, entry, steps};
use crate::{module, newer};
use alloc::vec::Vec;
use core::ffi::{CStr, c_char, c_int};
use relive_rt::gate::imposed;
use relive_rt::gate::operation::Action;
use relive_rt::gate::steering::steering;
use relive_rt::scheduler::outside;
use relive_rt::state::control::quirks;
use relive_rt::state::log;
use relive_rt::state::object_clock::Internal;
use relive_rt::{Mode, mode};
use relive_sys::interpose::runtime_stack;
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::AT_ENTRY;
pub(crate) use section::{BESIDE_CONSTRUCTORS, LOADER, Section};

mod real {
    crate::real::real! {
        auxiliary = c"getauxval", fn(kind: usize) -> usize;
    }
}

static IMAGES: Section = Section::new(Internal::Images);

/// Static data of an entry point.
#[derive(Debug)]
struct Operation {
    real: Real,
    section: &'static Section,
    /// The call is a lookup.
    looks_up: bool,
    /// The call loads or unloads modules.
    loads: bool,
}

impl Operation {
    const fn new(name: &'static CStr, section: &'static Section) -> Self {
        Self { real: Real::new(name, None), section, looks_up: false, loads: false }
    }

    const fn load(name: &'static CStr) -> Self {
        Self { loads: true, ..Self::new(name, &LOADER) }
    }

    const fn look_up(name: &'static CStr) -> Self {
        Self { looks_up: true, ..Self::new(name, &LOADER) }
    }

    /// Whether a call from `pc` is a `dl_iterate_phdr` of the unwinder. An unwinder that was built without
    /// `_dl_find_object` calls it once for each frame, and a cancellation or a backtrace passes other frames in a
    /// replay.
    fn is_unwinding(&self, pc: usize) -> bool {
        core::ptr::eq(self.section, &raw const IMAGES) && newer::is_supported_by_trace() && module::is_unwinder(pc)
    }

    fn is_ordered(&self, pc: usize) -> bool {
        thread_mode() != Mode::Off && !self.is_unwinding(pc)
    }
}

/// Slots of [`Call::own`]. [`steps!`] expects the return address in the first one.
const RETURN: usize = 0;
const INSIDE: usize = 1;
/// The program's arguments of `dl_iterate_phdr`.
const CALLBACK: usize = 2;
const DATA: usize = 3;
/// What that callback has returned last.
const RESULT: usize = 4;
/// That call excludes `dlopen` and `dlclose`.
const EXCLUDES_LOADER: usize = 5;

type Running = Call<Operation>;

steps!(plain, step);
steps!(through_return opening, step_open);
steps!(through_return opening_namespace, step_namespace);
steps!(through_return looking_up, step_look_up);

unsafe extern "C" fn step(call: *mut Running) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    let call = unsafe { &mut *call };
    let section = call.subject.section;
    if call.state == 0 {
        call.state = 1;
        // The lookups in the MPI library's constructors depend on its settings, so an order trace omits them.
        let is_in_order_trace = !steering().runs_constructors();
        call.own[INSIDE] = usize::from(
            call.subject.is_ordered(call.frame.pc) && (is_in_order_trace || steering().is_self_contained()),
        );
        if call.own[INSIDE] != 0 {
            if is_in_order_trace {
                imposed::wait_and_announce(call.frame.pc);
            }
            call.own[EXCLUDES_LOADER] = usize::from(may_meet_loader(call));
            if call.own[EXCLUDES_LOADER] != 0 {
                BESIDE_CONSTRUCTORS.enter(call.frame.pc);
            }
            section.enter(call.frame.pc);
            if !call.subject.looks_up {
                Action::LocksLoader.report();
            }
        }
        if call.subject.loads {
            steering().loading_begins();
        }
        if hides_modules(call) {
            [call.own[CALLBACK], call.own[DATA]] = [call.frame.args[0], call.frame.args[1]];
            [call.frame.args[0], call.frame.args[1]] = [show_modules as *const () as usize, (&raw mut *call).addr()];
        }
        if !are_all_looked_up() && !is_from_sanitizer(call.frame.pc) {
            look_up_all();
        }
        call.frame.watch(unwound);
        return call.subject.real.address();
    }
    if hides_modules(call) {
        call.frame.result = call.own[RESULT];
    }
    call.frame.unwatch();
    end(call);
    0
}

/// Whether `call` is one of `dl_iterate_phdr`, and another thread could load a module at the same time.
fn may_meet_loader(call: &Running) -> bool {
    core::ptr::eq(call.subject.section, &raw const IMAGES) && is_parallel() && !quirks().walks_modules_beside_loader
}

/// Whether `call` is one of `dl_iterate_phdr` that must not show every module.
fn hides_modules(call: &Running) -> bool {
    core::ptr::eq(call.subject.section, &raw const IMAGES) && call.own[INSIDE] != 0 && steering().hides_modules()
}

/// glibc's `struct dl_phdr_info`.
#[derive(Clone, Copy)]
#[repr(C)]
struct ModuleInfo {
    bias: usize,
    path: usize,
    segments: usize,
    count: u16,
    rest: [usize; 4],
}

type Callback<T> = unsafe extern "C" fn(&ModuleInfo, usize, T) -> c_int;

/// Passes all modules that the steering shows to the program's callback, and ends the real call at its first module.
///
/// That call holds the lock of the list meanwhile. Its own loop would count ticks for the modules that a replay lacks, and
/// would leave their addresses on the program's stack, which a garbage collector scans next.
unsafe extern "C" fn show_modules(_first: &ModuleInfo, _size: usize, call: &mut Running) -> c_int {
    type Iterate = unsafe extern "C" fn(Callback<*mut Vec<ModuleInfo>>, *mut Vec<ModuleInfo>) -> c_int;
    let mut shown = Vec::new();
    // SAFETY: the real `dl_iterate_phdr`, whose lock is recursive, and the callback and the data that the program has passed.
    unsafe {
        let iterate = core::mem::transmute::<usize, Iterate>(call.subject.real.address());
        runtime_stack::with(|| outside::without_ticks(|| _ = iterate(add_if_shown, &raw mut shown)));
        let callback = core::mem::transmute::<usize, Callback<usize>>(call.own[CALLBACK]);
        let mut results = shown.iter().map(|info| callback(info, size_of_val(info), call.own[DATA]));
        call.own[RESULT] = results.find(|&result| result != 0).unwrap_or(0) as usize;
    }
    runtime_stack::with(|| drop(shown));
    1
}

unsafe extern "C" fn add_if_shown(info: &ModuleInfo, _size: usize, shown: *mut Vec<ModuleInfo>) -> c_int {
    let info = match steering().shown_segments(info.segments) {
        Some([]) => return 0,
        Some(segments) => ModuleInfo { segments: segments.as_ptr().addr(), count: segments.len() as u16, ..*info },
        None => *info,
    };
    // SAFETY: the list of `show_modules`.
    unsafe { (*shown).push(info) };
    0
}

/// Whether gcc's `AddressSanitizer` makes the call at `pc`, as it does while it initialises itself. A failed lookup
/// calls `free`, and that of gcc 11 crashes then.
fn is_from_sanitizer(pc: usize) -> bool {
    let is_known = mode() != Mode::Replay || !quirks().ignores_sanitizers;
    is_known && module::find(pc).is_some_and(|module| module.file.starts_with(b"libasan.so"))
}

fn end(call: &Running) {
    if call.subject.loads {
        steering().loading_ends();
    }
    if call.own[INSIDE] != 0 {
        if !steering().runs_constructors() {
            imposed::announce();
        }
        if !call.subject.looks_up {
            Action::UnlocksLoader.report();
        }
        call.subject.section.leave(call.frame.pc);
        if call.own[EXCLUDES_LOADER] != 0 {
            BESIDE_CONSTRUCTORS.leave(call.frame.pc);
        }
    }
}

unsafe extern "C" fn unwound(frame: *mut Frame) {
    // SAFETY: the frame that `step` registered is the first field of its `Call`.
    end(unsafe { &*frame.cast::<Running>() });
}

/// A library that searches its own dependencies first would bypass the interceptors, so this flag is removed.
const RTLD_DEEPBIND: usize = 8;

unsafe extern "C" fn step_open(call: *mut Running) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    unsafe {
        prepare(call, 1);
        step(call)
    }
}

unsafe extern "C" fn step_look_up(call: *mut Running) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    unsafe {
        if (*call).state == 0 {
            (*call).own[RETURN] = return_in_module((*call).frame.pc);
        } else {
            (*call).frame.result = redirect_result(&(*call).frame);
        }
        step(call)
    }
}

/// Whether the calling thread is being recorded or replayed.
pub(crate) fn redirects_lookups() -> bool {
    thread_mode() != Mode::Off
}

/// Returns what `dlsym` should give the program. A lookup directly in libc, as Python's `ctypes` does, gets the
/// interceptor like any other caller. `RTLD_NEXT` is left alone, because its caller is an interposer too and would end
/// up calling itself.
fn redirect_result(frame: &Frame) -> usize {
    const RTLD_DEFAULT: usize = 0;
    const RTLD_NEXT: usize = -1isize as usize;
    if !redirects_lookups() || frame.result == 0 || matches!(frame.args[0], RTLD_DEFAULT | RTLD_NEXT) {
        return frame.result;
    }
    // SAFETY: libc has found a symbol by this name, so it is a valid string.
    let name = unsafe { CStr::from_ptr(frame.args[1] as *const c_char) };
    interceptor_of(frame.result, name).unwrap_or(frame.result)
}

unsafe fn prepare(call: *mut Running, flags: usize) {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    let call = unsafe { &mut *call };
    if call.state == 0 {
        call.own[RETURN] = return_in_module(call.frame.pc);
        if thread_mode() != Mode::Off {
            call.frame.args[flags] &= !RTLD_DEEPBIND;
        }
    }
}

unsafe extern "C" fn step_namespace(call: *mut Running) -> usize {
    const BASE: usize = 0;
    /// A path that does not exist, so that the real function fails and sets `dlerror`. An invalid namespace would fail
    /// too, but would leave the dynamic linker's lock held forever.
    const NO_FILE: &CStr = c"/dlmopen is refused by relive";
    // SAFETY: `call` is the live frame that the assembly entry set up.
    unsafe {
        let is_new = (*call).state == 0 && (*call).frame.args[0] != BASE && thread_mode() != Mode::Off;
        if is_new && mode() == Mode::Record {
            log::line(format_args!(
                "the libc of a dlmopen namespace is not intercepted; a replay may diverge if threads use it in parallel"
            ));
        } else if is_new && quirks().refuses_namespaces {
            log::line(format_args!(
                "dlmopen is refused: a new namespace has libraries of its own that can't be recorded"
            ));
            (*call).frame.args[0] = BASE;
            (*call).frame.args[1] = NO_FILE.as_ptr().addr();
        }
        prepare(call, 2);
        step(call)
    }
}

/// Returns the address of a `ret` instruction in the module that contains `pc`. If no module does, uses the main
/// program, as libc would.
fn return_in_module(pc: usize) -> usize {
    const RET: u8 = 0xC3;
    let known = module::find(pc).is_some();
    // SAFETY: code is readable, and a module's code ends with `.fini` or another function that returns, so the search
    // ends inside it. A 0xC3 byte in the middle of an instruction works just as well.
    unsafe {
        let mut at = if known { pc } else { real::auxiliary(AT_ENTRY) } as *const u8;
        while at.read() != RET {
            at = at.add(1);
        }
        at as usize
    }
}

entry!(dlclose, plain, Operation = Operation::load(c"dlclose"));
entry!(dl_iterate_phdr, plain, Operation = Operation::new(c"dl_iterate_phdr", &IMAGES));
entry!(dlopen, opening, Operation = Operation::load(c"dlopen"));
entry!(dlmopen, opening_namespace, Operation = Operation::load(c"dlmopen"));
entry!(dlsym, looking_up, Operation = Operation::look_up(c"dlsym"));
entry!(dladdr, plain, Operation = Operation::look_up(c"dladdr"));
entry!(dladdr1, plain, Operation = Operation::look_up(c"dladdr1"));
entry!(dlinfo, plain, Operation = Operation::look_up(c"dlinfo"));
