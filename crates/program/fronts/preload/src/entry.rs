//! Process start and exit: the library's constructor and destructor, `main`, `_exit` and `abort`.
//!
//! `main` runs through a trampoline, so that a return from it can be handled like an intercepted `exit`. libc calls its
//! own `exit` directly.

use crate::{exit_handlers, real};
use core::ffi::{CStr, c_char, c_int, c_void};
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_patch::handover;
use relive_patch::syscalls::cancellable;
use relive_rt::environment::process::exec;
use relive_rt::environment::signals::fatal;
use relive_rt::environment::{code, dispatch};
use relive_rt::gate::operation::Action;
use relive_rt::gate::steering::steering;
use relive_rt::lifecycle;
use relive_rt::state::{control, parent_link};
use relive_rt::syscall_level::{self, Image};
use relive_rt::tools::dbi;
use relive_sys::abi::tls;
use relive_sys::interpose::trampoline::Frame;
use relive_sys::interpose::{hide_segments, runtime_stack};
use relive_sys::linux::syscall_dispatch;
use relive_sys::{detour, front, trampoline};

type Strings = *const *const c_char;

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: unsafe extern "C" fn(c_int, Strings, Strings) = constructor;

#[used]
#[unsafe(link_section = ".fini_array")]
static DESTRUCTOR: extern "C" fn() = destructor;

/// Upper bound on the constructor's use of the main stack.
const WIPED_BYTES: usize = 64 << 10;

unsafe extern "C" fn constructor(count: c_int, arguments: Strings, strings: Strings) {
    // SAFETY: the arguments come from the dynamic linker. The main stack is larger than the wiped range, and everything
    // below this frame is unused.
    unsafe {
        start_up(core::slice::from_raw_parts(arguments, count as usize), strings);
        if control::has_environment() {
            // Start-up ran on the program's stack, and leaves different data there in recording and replay.
            runtime_stack::wipe::<WIPED_BYTES>();
        }
    }
}

/// Not inlined, so that its frame is wiped too.
#[inline(never)]
unsafe fn start_up(arguments: &[*const core::ffi::c_char], strings: Strings) {
    // SAFETY: the auxiliary vector follows the environment array on the initial stack.
    let (auxiliary, handover) = unsafe {
        let auxiliary = auxiliary_vector(strings);
        (auxiliary, handover::handover(auxiliary))
    };
    if handover.is_some() {
        // relive's ELF loader is done. Its handler would otherwise trap the runtime's system calls too.
        syscall_dispatch::disarm();
    }
    // SAFETY: the dynamic linker passes the process's environment. Its strings and those of relive's ELF loader are
    // never freed.
    let found = unsafe {
        let session = handover.map_or(strings, |handover| (&raw const (*handover).session).cast());
        crate::processes::remember(session, handover.is_some());
        parent_link::read(session)
    };
    if let Some(handover) = handover {
        // SAFETY: no other code reads the environment array now, and the strings of relive's ELF loader are valid.
        unsafe { hide(strings, (*handover).session) };
        exec::set_raw_exec_hook(crate::processes::raw_exec);
    }
    // SAFETY: the library is fully loaded when its constructor runs, and the process has only one thread.
    unsafe { hide_segments::hide() };
    crate::real::at::mutex_lock.look_up();
    crate::real::at::mutex_unlock.look_up();
    crate::jumps::look_up();
    crate::threads::look_up();
    crate::module::look_up();
    cancellable::look_up();
    let unknown_layout = crate::layout::probe();
    lifecycle::start(found);
    // SAFETY: the handover is never unmapped, nor is its table of traps.
    code::start(handover.and_then(|handover| unsafe { (*handover).patched_sites }));
    // SAFETY: the handover is never unmapped.
    if handover.is_some_and(|handover| unsafe { (*handover).needs_replay }) {
        lifecycle::exit_unless_replayed();
    }
    if control::has_environment() && control::quirks().has_unmarked_words {
        tls::mark_only_header();
    }
    let translate = dbi::is_wanted(&found);
    // SAFETY: this is the process's own auxiliary vector.
    unsafe { dispatch::begin(auxiliary) };
    if control::has_environment() {
        // SAFETY: this is the start-up, and the dynamic linker has passed the environment.
        unsafe {
            crate::heap::take_over(strings);
            crate::leak_check::start(strings);
        }
        crate::rseq::unregister();
    }
    fatal::start();
    if let Some(what) = unknown_layout {
        crate::unsupported::refuse(what, 0);
    }
    crate::processes::arrange();
    steering().start(&crate::mpi::HOOKS);
    // SAFETY: this is the start-up.
    unsafe { crate::printed::start() };
    if translate {
        // SAFETY: the process has only one thread at start-up.
        unsafe { crate::observers::begin_translation(control::has_environment()) };
    }
    Action::StartsProgram(auxiliary.addr()).report();
    // SAFETY: each argument is a string.
    relive_rt::scheduler::image_starts(arguments.iter().map(|&text| unsafe { core::ffi::CStr::from_ptr(text) }));
}

// The library's entry point, which the program must not see as a symbol.
core::arch::global_asm!(
    ".text",
    ".globl relive_syscall_level",
    ".hidden relive_syscall_level",
    "relive_syscall_level: jmp {}",
    sym start_without_libc,
);

/// Called by the starter for a program at the syscall level, in place of the constructor. No interceptor will run.
unsafe extern "C" fn start_without_libc(stack: *const usize, first_instruction: usize) -> ! {
    // SAFETY: the starter has built this stack as the kernel would, with a handover in its auxiliary vector.
    unsafe {
        let strings = stack.add(*stack + 2).cast();
        let auxiliary = auxiliary_vector(strings);
        let handover = &*handover::handover(auxiliary).expect("the starter has left a handover");
        crate::processes::remember(handover.session.as_ptr(), true);
        let session = parent_link::read(handover.session.as_ptr());
        exec::set_raw_exec_hook(crate::processes::raw_exec);
        let (image, hide_runtime) = (Image { stack, auxiliary, first_instruction }, || hide(strings, handover.session));
        syscall_level::start(session, handover, &image, hide_runtime, crate::observers::begin_emulated)
    }
}

/// Removes this library from the `LD_PRELOAD` that the program sees, so that its behaviour does not depend on relive's
/// paths.
unsafe fn hide(environment: Strings, session: [*const c_char; 4]) {
    // SAFETY: the caller passes the environment array, whose strings are all NUL-terminated.
    unsafe {
        let mut at = environment.cast_mut();
        while !(*at).is_null() && !session.contains(&*at) {
            at = at.add(1);
        }
        if (*at).is_null() {
            return;
        }
        let text = (*at).cast_mut().cast::<u8>();
        let bytes = CStr::from_ptr(*at).to_bytes_with_nul();
        let (name, end) = (bytes.iter().position(|&b| b == b'='), bytes.iter().position(|&b| b == b':'));
        if let (Some(name), Some(end)) = (name, end) {
            // Keep the other libraries that the user preloads.
            core::ptr::copy(text.add(end + 1), text.add(name + 1), bytes.len() - end - 1);
            return;
        }
        while !(*at).is_null() {
            *at = *at.add(1);
            at = at.add(1);
        }
    }
}

/// Returns the auxiliary vector, which follows the last entry of the environment array.
unsafe fn auxiliary_vector(environment: Strings) -> *const [usize; 2] {
    let mut at = environment;
    // SAFETY: the caller passes a null-terminated array.
    unsafe {
        while !at.is_null() && !(*at).is_null() {
            at = at.add(1);
        }
        if at.is_null() { core::ptr::null() } else { at.add(1).cast() }
    }
}

extern "C" fn destructor() {
    if !crate::exit_handlers::last::is_sentinel_pending() {
        lifecycle::exit_handlers_ran();
    }
}

static MAIN: AtomicUsize = AtomicUsize::new(0);

/// Interceptor of `__libc_start_main` that wraps `main` and the dynamic linker's exit handler.
///
/// # Safety
/// Only glibc's start-up code may call this.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __libc_start_main(
    main: usize,
    count: c_int,
    arguments: *mut *mut c_char,
    init: usize,
    fini: usize,
    rtld_fini: usize,
    stack_end: *mut c_void,
) -> c_int {
    MAIN.store(main, Ordering::Relaxed);
    steering().program_starts();
    // SAFETY: the arguments are passed on, and the two wrappers call the functions that they replace.
    unsafe {
        let loaders = exit_handlers::last::wrap_loader_handler(rtld_fini);
        real::libc_start_main(run_main as *const () as usize, count, arguments, init, fini, loaders, stack_end)
    }
}

trampoline!(private run_main, before_main, after_main);

unsafe extern "C" fn before_main(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { (*frame).watch(main_unwound) };
    MAIN.load(Ordering::Relaxed)
}

/// Called on `pthread_exit` in the main thread. The process continues until its last thread ends.
unsafe extern "C" fn main_unwound(_frame: *mut Frame) {
    if lifecycle::thread_finished() {
        crate::last_thread::arrange_by_key();
    }
}

unsafe extern "C" fn after_main(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    let code = unsafe {
        (*frame).unwatch();
        (*frame).result
    };
    exit_handlers::exits(code as c_int, 0);
    code
}

front!(
    /// `_exit`
    _exit,
    1,
    exit_now_front
);
front!(
    /// `_Exit`
    _Exit,
    1,
    exit_now_front
);

unsafe extern "C" fn exit_now_front(code: c_int, pc: usize) {
    lifecycle::exiting(code as u32, pc);
    lifecycle::ended();
    // SAFETY: the argument is passed on unchanged. The call does not return.
    unsafe { real::exit_now(code) }
}

detour!(
    /// `abort`
    abort,
    before_abort
);

unsafe extern "C" fn before_abort(_: usize, _: usize, _: usize, _: usize, _: usize, return_address: usize) -> usize {
    fatal::note_abort(return_address);
    real::at::abort.address()
}
