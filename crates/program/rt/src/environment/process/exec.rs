//! `execve`: starts the new program through the stage-0 loader, so that the runtime controls its addresses too.
//!
//! An `execve` that the kernel would reject must fail in the caller, and once the stage-0 loader runs it is too late
//! for that. So the file is checked first. A file that the stage-0 loader cannot or should not start (a static or
//! set-id program) goes to the kernel unchanged.
//!
//! Before each attempt the recording stores the file's absolute path, because replay does not run in the program's
//! working directory. After a failed attempt it stores the error.

mod file;
mod filtered;
mod job;
mod reach;
mod scratch;
mod stripped;
mod unfit;

use super::{single_replay, vfork};
use crate::environment::code::jit;
use crate::environment::files::proc_exe;
use crate::environment::output::call_log;
use crate::environment::signals::exec::with_kernel_state;
use crate::gate::replay::syscalls as replayed;
use crate::lifecycle;
use crate::state::control::{self, Mode};
use crate::state::thread::Thread;
use crate::state::{checked_memory, log, vfork_child};
use crate::stream::{chunk, writer};
use core::ffi::CStr;
use core::sync::atomic::{AtomicPtr, Ordering};
pub(crate) use filtered::execute_unrecorded;
use reach::Stage0;
pub use reach::{Obstacle, check_preload};
use relive_patch::syscalls::program_call::program_syscall;
use relive_sys::linux::constants::neg_errno::{EACCES, ENOENT, ENOMEM, EPERM};
use relive_sys::linux::constants::{PATH_MAX, RLIMIT_STACK};
use relive_sys::linux::spare_fds;
use relive_sys::linux::syscall::number::{EXECVE, PRCTL, PRLIMIT64};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::ENV_CONTROL;
use relive_trace::interference::Kind;
use scratch::{STAGE0_ARGUMENTS, Scratch, text};
pub(crate) use scratch::{each_pointer, release, reset_after_fork};

/// Recorded in place of the stack limit for an image that could not be recorded. No real limit is this small.
const WITHOUT_SESSION: usize = 1;

/// Whether this module records `execve` attempts, including failed ones.
pub fn records_attempts() -> bool {
    crate::state::control::has_environment() && proc_exe::handover().is_some()
}

/// A hook that adds the session's environment variables to a raw `execve`.
pub type RawExecHook = unsafe extern "C" fn(number: usize, arguments: *const [usize; 6]) -> isize;

static RAW_EXEC_HOOK: AtomicPtr<()> = AtomicPtr::new(core::ptr::null_mut());

/// Sets the hook for an `execve` that bypasses libc. The hook repeats the call with the session's variables added.
pub fn set_raw_exec_hook(function: RawExecHook) {
    RAW_EXEC_HOOK.store(function as *mut (), Ordering::Relaxed);
}

/// Records or replays `execve` and `execveat`.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(crate) unsafe fn handle_exec(thread: &Thread, number: usize, arguments: &[usize; 6]) -> isize {
    jit::before_exec();
    // SAFETY: guaranteed by the caller.
    let result = unsafe { start(thread, number, arguments) };
    jit::after_failed_exec();
    result
}

unsafe fn start(thread: &Thread, number: usize, arguments: &[usize; 6]) -> isize {
    // SAFETY: guaranteed by the caller, in each branch.
    unsafe {
        let environment = arguments[if number == EXECVE { 2 } else { 3 }];
        let hook = RAW_EXEC_HOOK.load(Ordering::Relaxed);
        let filter = filtered::inherited();
        if proc_exe::handover().is_none() {
            // The next image would be recorded, but only the starter can give it a filter.
            if filter.is_some() {
                return filtered::refuse();
            }
            return with_kernel_state(|| program_syscall(number, arguments));
        }
        let control = control_in(environment);
        if !hook.is_null() && vfork_child::owns_thread_state() && control == Some(0) {
            return core::mem::transmute::<*mut (), RawExecHook>(hook)(number, arguments);
        }
        let list = arguments[if number == EXECVE { 1 } else { 2 }];
        call_log::executes(list, environment);
        let count = each_pointer(list, |_, _| true);
        let room = count.unwrap_or(0) + filtered::room(filter).iter().sum::<usize>() + job::room();
        let Some((scratch, words)) = scratch::borrow(room) else { return ENOMEM };
        scratch.filter = filter;
        scratch.is_static = 0;
        let mut sanitizer = None;
        let find = || file::find(number, arguments, scratch, &mut sanitizer);
        if count.is_none() || spare_fds::run(find).flatten().is_none() {
            scratch.file[0] = 0;
        }
        let control = control.filter(|&path| path != 0).map(|path| CStr::from_ptr(path as *const _));
        let result = if control::mode() == Mode::Replay {
            replay(thread, number, arguments, control.is_some(), scratch, words)
        } else {
            let unfit = if scratch.file[0] == 0 { None } else { unfit::obstacle(sanitizer, environment, scratch) };
            record(thread, number, arguments, (control, unfit), scratch, words)
        };
        release(syscall::getpid());
        result
    }
}

unsafe fn record(
    thread: &Thread,
    number: usize,
    arguments: &[usize; 6],
    (control, unfit): (Option<&CStr>, Option<Obstacle>),
    scratch: &mut Scratch,
    words: &mut [usize],
) -> isize {
    // SAFETY: guaranteed by the caller; the recorded path is in the scratch buffer.
    unsafe {
        if scratch.file[0] != 0 && job::is_launcher(text(&scratch.name)) {
            let [list, environment] = [1, 2].map(|index| arguments[index + usize::from(number != EXECVE)]);
            writer::append_syscall(thread, EXECVE, WITHOUT_SESSION as isize, &|_| {});
            let result = with_kernel_state(|| job::execute(text(&scratch.name), list, environment, words));
            writer::append_syscall(thread, EXECVE, result, &|_| {});
            return result;
        }
        let mut stack = stack_limit().min(isize::MAX as usize);
        let mut starter = None;
        let is_found = scratch.file[0] != 0 || scratch.is_static != 0;
        let loses_filter = !is_found && scratch.filter.is_some() && filtered::starts_image(number, arguments);
        if let Some(handover) = proc_exe::handover()
            && (is_found || loses_filter)
        {
            let found = match (scratch.is_static, scratch.is_go) {
                _ if chunk::is_lost() || thread.vfork.is_left_out.get() => Err(Obstacle::ParentLost),
                _ if loses_filter => Err(Obstacle::Filter),
                _ if let Some(obstacle) = unfit => Err(obstacle),
                (0, 0) => reach::find_stage0(CStr::from_ptr(handover.starter), control),
                (0, _) => Err(Obstacle::Go),
                _ => Err(Obstacle::Static),
            };
            match found {
                Ok(reached) => starter = Some(reached),
                Err(why) => {
                    let (id, name) = (syscall::getpid(), text(&scratch.name).to_str().unwrap_or("(name is not UTF-8)"));
                    log::unrecorded(format_args!("process {id}: {name} is not recorded: {why}"));
                    if matches!(why, Obstacle::Sanitizer(_)) {
                        log::interferes(Kind::Sanitizer, format_args!("{name} can't be recorded: {why}"));
                    }
                    scratch.file[0] = 0;
                    stack = WITHOUT_SESSION;
                }
            }
        }
        let file = text(&scratch.file);
        let (address, length) = (file.as_ptr().addr(), file.count_bytes());
        writer::append_syscall(thread, EXECVE, stack as isize, &|visit| visit(address, length));
        let result = with_kernel_state(|| attempt(number, arguments, (scratch, words), starter, stack));
        writer::append_syscall(thread, EXECVE, result, &|_| {});
        result
    }
}

unsafe fn replay(
    thread: &Thread,
    number: usize,
    arguments: &[usize; 6],
    has_session: bool,
    scratch: &mut Scratch,
    words: &mut [usize],
) -> isize {
    let taken = replayed::take(EXECVE);
    let mut filler = taken.filler();
    let length = filler.left().min(PATH_MAX - 1);
    scratch.file[length] = 0;
    // SAFETY: `length` is less than the size of the buffer.
    unsafe { filler.fill(scratch.file.as_mut_ptr().addr(), length) };
    filler.finish(EXECVE);
    if let Some(error) = replayed::failure_of_exec() {
        return error;
    }
    let is_own = vfork_child::is_own_process();
    if vfork::is_child() && single_replay::is_last_child_absent() {
        replayed::publish_if_done();
        vfork::end_child();
    }
    // An image that the kernel started directly may still be recorded: through the dynamic loader run as a program.
    // In format 14, a program that glibc spawned by itself was started without the session.
    if !has_session || scratch.file[0] == 0 && !lifecycle::has_recorded_image(thread) {
        exit_unrecorded(text(&scratch.name), is_own);
    }
    replayed::publish_if_done();
    if is_own {
        lifecycle::before_exec();
    }
    ignore_set_id_bits();
    // SAFETY: guaranteed by the caller.
    let result = unsafe {
        let handover = proc_exe::handover().filter(|_| scratch.file[0] != 0);
        let starter = handover.and_then(|handover| reach::stage0_by_path(CStr::from_ptr(handover.starter)));
        with_kernel_state(|| attempt(number, arguments, (scratch, words), starter, taken.result as usize))
    };
    if is_own {
        lifecycle::after_failed_exec();
    }
    result
}

/// A set-id program is recorded only where the kernel ignores its bits: in a user namespace, on a `nosuid` mount, or with
/// `no_new_privs`. A replay has none of these, so the program would run without the runtime, and with privileges.
fn ignore_set_id_bits() {
    const PR_SET_NO_NEW_PRIVS: usize = 38;
    // SAFETY: no pointers.
    unsafe { syscall6(PRCTL, PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0, 0) };
}

/// Ends the process instead of starting a program that could not be recorded. That program would repeat its external
/// effects, with the privileges of the replaying user. A process that waits for this one gets the recorded status.
fn exit_unrecorded(name: &CStr, is_own: bool) -> ! {
    let (id, name) = (syscall::getpid(), name.to_str().unwrap_or("(name is not UTF-8)"));
    log::line(format_args!("process {id}: {name} was not recorded and is not started"));
    log::tell_launcher(format_args!("the program {name}, which was not recorded"));
    control::control_block().left_out.store(id, Ordering::Release);
    // From here on the parent may kill this process.
    replayed::publish_if_done();
    if !is_own {
        // This child shares the memory of a process that continues, so it must not run that process's exit handling.
        vfork::end_child();
    }
    lifecycle::wait_for_all();
    syscall::exit_group(0)
}

/// The soft `RLIMIT_STACK`, which determines the new image's stack size.
fn stack_limit() -> usize {
    let mut limits = [0usize; 2];
    // SAFETY: without a new limit only the old one, two words, is written.
    unsafe { syscall6(PRLIMIT64, 0, RLIMIT_STACK, 0, limits.as_mut_ptr().addr(), 0, 0) };
    limits[0]
}

/// Makes the call: through the stage-0 loader if one is given, else directly.
unsafe fn attempt(
    number: usize,
    arguments: &[usize; 6],
    (scratch, words): (&mut Scratch, &mut [usize]),
    starter: Option<Stage0<'_>>,
    stack: usize,
) -> isize {
    let (list, environment) = if number == EXECVE { (1, 2) } else { (2, 3) };
    // SAFETY: guaranteed by the caller; `argv` was readable, and `words` has room for it.
    unsafe {
        let Some((handover, starter)) = proc_exe::handover().zip(starter) else {
            let mut given = *arguments;
            if stack == WITHOUT_SESSION && scratch.file[0] == 0 {
                let Some(own) = stripped::without_session(arguments[environment]) else { return ENOMEM };
                given[environment] = own;
            }
            return execute_unrecorded(number, &given);
        };
        scratch.write_options(
            CStr::from_ptr(handover.options),
            stack,
            control::process_mode() == control::Mode::Replay,
        );
        let [filter_count, text_words] = filtered::room(scratch.filter);
        let (texts, words) = words.split_at_mut(text_words);
        let front = STAGE0_ARGUMENTS + filter_count;
        words[..2].copy_from_slice(&[handover.starter.addr(), scratch.options.as_ptr().addr()]);
        filtered::write_arguments(scratch.filter, &mut words[2..front - 2], texts);
        words[front - 2..front].copy_from_slice(&[scratch.file.as_ptr().addr(), scratch.name.as_ptr().addr()]);
        let mut count = 0;
        each_pointer(arguments[list], |index, pointer| {
            let fits = index + front + 1 < words.len();
            if fits {
                words[index + front] = pointer;
                count = index + 1;
            }
            fits
        });
        if count == 0 {
            // Supply an empty `argv[0]`, as newer kernels do.
            words[front] = c"".as_ptr().addr();
            count = 1;
        }
        words[front + count] = 0;
        let result = starter.execute(words.as_ptr().addr(), arguments[environment]);
        // The stage-0 loader has been removed, or may not be executed.
        match result {
            ENOENT | EPERM | EACCES if scratch.filter.is_some() => filtered::refuse(),
            ENOENT | EPERM | EACCES => program_syscall(number, arguments),
            _ => result,
        }
    }
}

/// The address of the control block's path in `envp`: 0 if the variable is absent, `None` if `envp` is not readable.
fn control_in(environment: usize) -> Option<usize> {
    const BYTES: usize = ENV_CONTROL.len() + 1;
    let mut found = 0;
    each_pointer(environment, |_, entry| {
        let mut start = [0u8; BYTES];
        if checked_memory::read(entry, &mut start) && start.strip_suffix(b"=") == Some(ENV_CONTROL.as_bytes()) {
            found = entry + BYTES;
        }
        found == 0
    })?;
    Some(found)
}
