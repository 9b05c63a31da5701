//! Interceptors of the `fork`, `exec` and `posix_spawn` families, `system` and `popen`.
//!
//! Each child process is recorded in its own file in the trace directory. A fork child inherits the runtime. After an
//! exec the new image must learn its identity, so it gets three environment variables, even if the program passes an
//! environment without them (see [`environment`]).

mod arguments;
mod call;
mod clone;
mod environment;
pub(crate) mod popen;
mod system;
mod target;
mod vfork;

use crate::real::{Object, errno, set_errno};
use crate::stdio::list;
use core::ffi::{CStr, c_char, c_int};
use core::sync::atomic::{AtomicBool, Ordering};
use environment::{Environment, Strings};
use relive_order::Kind;
use relive_rt::environment::dispatch;
use relive_rt::environment::dispatch::passthrough::{self, child_made, fork_in_order};
use relive_rt::environment::memory::malloc;
use relive_rt::environment::process::exec;
use relive_rt::environment::process::single_replay::spawned_absent;
use relive_rt::gate::operation::Action;
use relive_rt::gate::{record, replay};
use relive_rt::state::parent_link::{ParentLink, value_of};
use relive_rt::state::{control, log, opaque, thread};
use relive_rt::stream::chunk;
use relive_rt::{Mode, lifecycle, mode};
use relive_sys::front;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::errno::ENOMEM;
use relive_sys::linux::syscall::number::EXECVE;
use relive_trace::layout::end;

pub(crate) use environment::remember;

/// The value of an environment variable. libc's `getenv` does not work yet at start-up.
///
/// # Safety
/// `strings` must be an environment whose strings are never freed.
pub(crate) unsafe fn variable(strings: *const *const c_char, name: &str) -> Option<&'static CStr> {
    // SAFETY: guaranteed by the caller.
    value_of(unsafe { environment::find(strings, name) }?, name)
}

fn forked(pc: usize, effect: impl FnOnce() -> c_int) -> c_int {
    let (pid, error) = fork_in_order(|| {
        lifecycle::before_fork(pc);
        let pid = effect();
        let error = if pid < 0 { errno() } else { 0 };
        if LOCKS_STREAMS.swap(false, Ordering::Relaxed) {
            list::forked(pid == 0);
        }
        lifecycle::after_fork(error, pc);
        if !control::has_environment() {
            control::note_child(pid as isize);
        }
        (pid, error)
    });
    if error != 0 {
        set_errno(error);
    }
    pid
}

/// Whether a fork in progress holds the lock on libc's stream list. One flag suffices, because forks are serialised
/// whenever it is used.
static LOCKS_STREAMS: AtomicBool = AtomicBool::new(false);

/// Registers a `pthread_atfork` prepare handler, so that a child is ordered after the program's prepare handlers. Since
/// it is registered first, it runs last, just before libc takes its own locks. When the environment is recorded, the
/// system call marks the creation of the child, and the handler orders the events on the stream list that precede it.
pub(crate) fn arrange() {
    extern "C" fn prepare() {
        lifecycle::about_to_fork();
    }
    // A fork that bypassed the interceptor must not take the lock, because nothing would release it.
    extern "C" fn prepare_streams() {
        let is_seen = thread::current_if_known().is_some_and(|thread| thread.forking.get().is_some());
        if is_seen && list::forking() {
            LOCKS_STREAMS.store(true, Ordering::Relaxed);
        }
    }
    // This runs before the handlers of the program, which may allocate.
    extern "C" fn unlock_arenas() {
        malloc::leave_after_fork();
    }
    let after = if malloc::is_used() { unlock_arenas as *const () as usize } else { 0 };
    let handler = match (mode(), control::has_environment()) {
        (Mode::Record, false) => prepare as *const (),
        (Mode::Record | Mode::Replay, true) => prepare_streams as *const (),
        _ => return,
    };
    // SAFETY: the handler does only what a prepare handler may do, and this library is never unloaded.
    unsafe { call::register_at_fork(handler as usize, after, after, 0) };
}

macro_rules! forks {
    ($($name:ident, $arity:tt, $front:ident, $real:ident($($arg:ident: $ty:ty),*);)*) => {$(
        front!(#[doc = concat!("`", stringify!($name), "`")] $name, $arity, $front);

        unsafe extern "C" fn $front($($arg: $ty,)* place: usize) -> c_int {
            // SAFETY: the arguments are passed on unchanged, and the program upholds the function's contract.
            forked(place, || unsafe { call::$real($($arg),*) })
        }
    )*};
}

forks! {
    fork, 0, fork_front, fork();
    __fork, 0, fork_alias, fork();
    __libc_fork, 0, fork_second_alias, fork();
    _Fork, 0, bare_fork_front, bare_fork();
    daemon, 2, daemon_front, daemon(keep_directory: c_int, keep_streams: c_int);
    forkpty, 4, forkpty_front, forkpty(primary: *mut c_int, name: *mut c_char, settings: Object, size: Object);
}

/// How the file to execute is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum How {
    /// By path.
    Path,
    /// By a search of `PATH`.
    Search,
}

unsafe extern "C" {
    static environ: Strings;
}

/// Returns the program's current `environ`.
fn own_environment() -> Strings {
    // SAFETY: this is libc's variable. Reading it races with the program's own changes just as `getenv` does.
    unsafe { environ }
}

fn no_memory() -> c_int {
    set_errno(ENOMEM);
    -1
}

/// Takes the event for starting a new image and returns the image's parent link. Returns `None` if the calling thread
/// is neither recorded nor replayed.
fn starting(pc: usize) -> Option<ParentLink> {
    let thread = thread::current_if_known()?;
    let clock = match mode() {
        Mode::Off => return None,
        Mode::Record => record::without_object(Kind::Spawn),
        Mode::Replay => {
            Action::CreatesProcess.report();
            replay::enter(Kind::Spawn, pc);
            lifecycle::announce_image();
            replay::leave(Kind::Spawn, &[], false);
            0
        }
    };
    let link = ParentLink { parent: thread.index.get(), child_number: thread.children.get(), clock };
    thread.children.set(thread.children.get() + 1);
    Some(link)
}

/// If the caller is the MPI library, returns the environment for a program that it starts, which is not part of the
/// session.
unsafe fn for_library(program: Strings) -> Option<Environment> {
    // SAFETY: the caller passes an environment.
    opaque::is_on().then(|| unsafe { Environment::build(program, None) }).flatten()
}

/// Replaces the process image by calling `effect` with the new environment. Returns only on failure.
fn replace(program: Strings, pc: usize, effect: impl FnOnce(Strings) -> c_int) -> c_int {
    set_errno(try_replace(program, pc, |environment| {
        effect(environment);
        errno()
    }));
    -1
}

/// Like [`replace`], without libc's `errno`: `effect` returns the error, and so does this function.
fn try_replace(program: Strings, pc: usize, effect: impl FnOnce(Strings) -> c_int) -> c_int {
    let Some(link) = starting(pc) else {
        // SAFETY: the program passed an environment.
        return effect(unsafe { for_library(program) }.as_ref().map_or(program, Environment::strings));
    };
    if let Some(error) = recorded_failure() {
        return error;
    }
    // SAFETY: the program passed an environment.
    let built = unsafe { Environment::build(program, is_reachable().then_some(link)) };
    let Some(environment) = built else { return ENOMEM };
    // A `vfork` child shares its parent's image, which does not end here.
    let ending = if relive_rt::environment::process::vfork::is_child() { Mode::Off } else { mode() };
    relive_rt::environment::process::vfork::free_after_exec(environment.mapping());
    match ending {
        Mode::Record => chunk::note_end(end::EXECUTED, 0, link.parent),
        // Whether the exec fails is decided when the system call is replayed.
        _ if exec::records_attempts() => {}
        Mode::Replay => lifecycle::before_exec(),
        Mode::Off => {}
    }
    let error = effect(environment.strings());
    relive_rt::environment::process::vfork::free_after_exec([0; 2]);
    match ending {
        Mode::Record => chunk::note_end(end::LIVE, 0, relive_trace::layout::NONE),
        Mode::Replay => lifecycle::after_failed_exec(),
        Mode::Off => {}
    }
    failed(error, pc);
    error
}

/// Whether the next image will be able to preload this library. Reports it if not. When relive's ELF loader starts
/// programs, this is checked at the system call instead.
fn is_reachable() -> bool {
    let Err(why) = (if exec::records_attempts() { Ok(()) } else { environment::can_preload() }) else { return true };
    if mode() == Mode::Record {
        let id = relive_sys::linux::syscall::getpid();
        log::unrecorded(format_args!("process {id}: the program that it starts is not recorded: {why}"));
    }
    false
}

/// In replay, returns the error with which this exec or spawn failed in the recording. The call is not retried: a
/// failed exec must not wait for the other threads, and the file may exist by now.
fn recorded_failure() -> Option<c_int> {
    if mode() == Mode::Replay { replay::failure(Kind::Spawn) } else { None }
}

/// Records that an image could not be started. In replay, reports a divergence unless the failure was recorded.
fn failed(error: c_int, pc: usize) {
    match mode() {
        Mode::Off => {}
        Mode::Record => record::failure_before_signals(Kind::Spawn, error),
        // The system call itself was recorded, and replay returned the same error.
        Mode::Replay if exec::records_attempts() && replay::failure_of_last(Kind::Spawn) == Some(error) => {}
        // The process may have been killed before it could store the failure. If it was not, the launcher reports that
        // it does not end.
        Mode::Replay if replay::is_cut_off_here() && !lifecycle::has_recorded_image(thread::current()) => {
            let id = relive_sys::linux::syscall::getpid();
            log::line(format_args!("process {id}: its recording ends in an exec, which has failed with error {error}"));
            replay::park_caller()
        }
        Mode::Replay => replay::failed(Kind::Spawn, pc, 0, error as i64),
    }
}

/// Handles an `execve` or `execveat` made with a raw `syscall` instruction. The new image needs its parent link in this
/// case too.
pub(crate) unsafe extern "C" fn raw_exec(number: usize, arguments: *const [usize; 6]) -> isize {
    // SAFETY: these are the program's own arguments, with only the environment replaced.
    unsafe {
        let mut given = *arguments;
        let index = if number == EXECVE { 2 } else { 3 };
        let error = try_replace(given[index] as Strings, 0, |environment| {
            given[index] = environment.addr();
            -dispatch::call(number, given) as c_int
        });
        -(error as isize)
    }
}

pub(crate) fn execute(path: *const c_char, arguments: Strings, program: Strings, how: How, pc: usize) -> c_int {
    replace(program, pc, |environment| {
        // SAFETY: these are the program's own arguments, with only the environment replaced.
        unsafe {
            if how == How::Search {
                target::check_searched(path, own_environment());
                return call::execvpe(path, arguments, environment);
            }
            target::check(path);
            call::execve(path, arguments, environment)
        }
    })
}

macro_rules! executes {
    ($($name:ident, $arity:tt, $front:ident($($arg:ident: $ty:ty),*) = $body:expr;)*) => {$(
        front!(#[doc = concat!("`", stringify!($name), "`")] $name, $arity, $front);

        unsafe extern "C" fn $front($($arg: $ty,)* place: usize) -> c_int {
            let body: fn($($ty,)* usize) -> c_int = $body;
            body($($arg,)* place)
        }
    )*};
}

executes! {
    execve, 3, execve_front(path: *const c_char, arguments: Strings, program: Strings) =
        |path, arguments, program, pc| execute(path, arguments, program, How::Path, pc);
    execv, 2, execv_front(path: *const c_char, arguments: Strings) =
        |path, arguments, pc| execute(path, arguments, own_environment(), How::Path, pc);
    execvp, 2, execvp_front(file: *const c_char, arguments: Strings) =
        |file, arguments, pc| execute(file, arguments, own_environment(), How::Search, pc);
    execvpe, 3, execvpe_front(file: *const c_char, arguments: Strings, program: Strings) =
        |file, arguments, program, pc| execute(file, arguments, program, How::Search, pc);
    fexecve, 3, fexecve_front(fd: c_int, arguments: Strings, program: Strings) =
        |fd, arguments, program, pc| replace(program, pc, |environment| {
            // SAFETY: these are the program's own arguments, with only the environment replaced.
            unsafe { call::fexecve(fd, arguments, environment) }
        });
    execveat, 5, execveat_front(fd: c_int, path: *const c_char, arguments: Strings, program: Strings, flags: c_int) =
        |fd, path, arguments, program, flags, pc| replace(program, pc, |environment| {
            // SAFETY: these are the program's own arguments, with only the environment replaced.
            unsafe { call::execveat(fd, path, arguments, environment, flags) }
        });
}

/// Starts a new process. Returns 0 or an error number, like `posix_spawn`.
pub(crate) fn spawn(
    pid: *mut c_int,
    file: *const c_char,
    [actions, attributes]: [Object; 2],
    arguments: Strings,
    program: Strings,
    how: How,
    pc: usize,
) -> c_int {
    let link = starting(pc);
    if let Some(error) = recorded_failure() {
        return error;
    }
    if let Some(seen) = link.and_then(spawned_absent) {
        let seen = match seen {
            Ok(seen) => seen,
            Err(error) => return error,
        };
        if !pid.is_null() {
            // SAFETY: the program passed a valid output pointer.
            unsafe { pid.write(seen as c_int) };
        }
        return 0;
    }
    // SAFETY: the program passed an environment.
    let child = link.and_then(|link| unsafe { Environment::build(program, is_reachable().then_some(link)) });
    // SAFETY: as above.
    let child = child.or_else(|| unsafe { for_library(program) });
    let strings = child.as_ref().map_or(program, Environment::strings);
    let mut made = 0;
    // SAFETY: these are the program's own arguments, with only the environment replaced.
    let error = passthrough::with_passthrough(|| unsafe {
        if how == How::Search {
            if link.is_some() {
                target::check_searched(file, own_environment());
            }
            call::posix_spawnp(&raw mut made, file, actions, attributes, arguments, strings)
        } else {
            if link.is_some() {
                target::check(file);
            }
            call::posix_spawn(&raw mut made, file, actions, attributes, arguments, strings)
        }
    });
    if error == 0 {
        let seen = child_made(made as u32);
        if !pid.is_null() {
            // SAFETY: the program passed a valid output pointer.
            unsafe { pid.write(seen as c_int) };
        }
    } else {
        failed(error, pc);
    }
    error
}

macro_rules! spawns {
    ($($name:ident, $front:ident, $how:ident;)*) => {$(
        #[doc = concat!("`", stringify!($name), "`")]
        ///
        /// # Safety
        /// Same contract as the function that this interceptor replaces.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name(
            pid: *mut c_int,
            file: *const c_char,
            actions: Object,
            attributes: Object,
            arguments: Strings,
            program: Strings,
        ) -> c_int {
            runtime_stack::with(|| spawn(pid, file, [actions, attributes], arguments, program, How::$how, 0))
        }
    )*};
}

spawns! {
    posix_spawn, posix_spawn_front, Path;
    posix_spawnp, posix_spawnp_front, Search;
}

front!(
    /// `quick_exit`
    here quick_exit, 1, quick_exit_front
);

unsafe extern "C" fn quick_exit_front(code: c_int, pc: usize) {
    lifecycle::exiting(code as u32, pc);
    match mode() {
        Mode::Record => {
            chunk::note_end(end::EXITED, code as u32, thread::current_if_known().map_or(0, |t| t.index.get()));
        }
        // `exit` waits for the other threads after the library destructors. `quick_exit` runs none, so wait here.
        Mode::Replay => lifecycle::ended(),
        Mode::Off => {}
    }
    // SAFETY: the argument is passed on unchanged. The call does not return.
    unsafe { call::quick_exit(code) }
}
