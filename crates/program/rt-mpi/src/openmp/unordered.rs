//! The lines with which a recording says that it cannot order a part of the program's OpenMP code or other threads.

use super::order;
use crate::{Role, records_order, role};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_rt::state::{control, log, thread};
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;
use relive_trace::control::flag;
use relive_trace::control::rank::unseen;
use relive_trace::mpi::marks;

/// The line about the first file whose constructs may not all be ordered. It matters only once a team runs.
static DOUBT: Lock<Option<String>> = Lock::new(None);
static HAS_DOUBT: AtomicBool = AtomicBool::new(false);

/// Takes the launcher's warning, if it cannot promise that the OpenMP threads of a self-contained trace replay.
pub(crate) fn start() {
    let rank = &control::control_block().rank;
    let length = rank.text_len.load(Relaxed) as usize;
    if role() == Role::RecordContained && length > 0 {
        let line: Vec<u8> = rank.text.iter().take(length).map(|byte| byte.load(Relaxed)).collect();
        *DOUBT.lock() = Some(String::from_utf8_lossy(&line).into_owned());
        HAS_DOUBT.store(true, Relaxed);
    }
}

/// The calling thread uses a construct that an order trace does not order.
#[cold]
pub(super) fn construct(what: &str) {
    static HAS_SAID: AtomicBool = AtomicBool::new(false);
    if !records_order() {
        return;
    }
    if thread::current_if_known().is_some() {
        order().note_unordered_work();
    }
    if role() == Role::RecordOrder && !HAS_SAID.load(Relaxed) && !HAS_SAID.swap(true, Relaxed) {
        let rank = control::control_block().rank.number.load(Relaxed);
        log::line(format_args!(
            "rank {rank} uses OpenMP {what}, which an order trace does not order; if the replay diverges, record with \
             --level atomics, or with --level serial if the job has data races"
        ));
    }
}

/// The `omp atomic` constructs of the file at `path` may not all be ordered, for one of the reasons in [`unseen`].
pub(crate) fn atomics_of(path: &[u8], reason: u32) {
    const MOVES: &str = "any `omp atomic read`, `write` or `compare` in it";
    let (why, what, remedy) = match reason {
        unseen::NONE => return,
        unseen::NO_LINES => ("has code without debug information", MOVES, "build it with -g, or "),
        unseen::NO_SOURCE => ("has a source file that cannot be read", MOVES, "restore that, or "),
        unseen::CHANGED_SOURCE => ("is older than one of its source files", MOVES, "build it again, or "),
        unseen::LOADED_EARLY => ("was loaded before the OpenMP runtime", "any `omp atomic` in it", ""),
        _ => ("has an atomic access that cannot be patched", "that access", ""),
    };
    // The program need not have such a construct, unless one was found.
    let is_wanted = reason == unseen::NOT_PATCHED || !control::has_flag(flag::QUIET);
    if role() == Role::RecordOrder && is_wanted {
        let path = path.strip_suffix(b"\0").unwrap_or(path);
        let name = String::from_utf8_lossy(path.rsplit(|&byte| byte == b'/').next().unwrap_or(path));
        let line = format!("{name} {why}, so {what} is not ordered; {remedy}leave out --order-only");
        DOUBT.lock().get_or_insert(line);
        HAS_DOUBT.store(true, Relaxed);
    }
}

/// Called when a thread begins its part of a region that has several.
#[inline]
pub(super) fn team_runs() {
    if HAS_DOUBT.load(Relaxed) && HAS_DOUBT.swap(false, Relaxed) {
        say_doubt();
    }
}

#[cold]
fn say_doubt() {
    let line = DOUBT.lock().take();
    line.inspect(|line| say_once_for_job(line));
}

/// Called when `OpenBLAS` creates a thread in a parallel recording. Its threads wait for each other on plain variables.
pub(crate) fn openblas_starts() {
    if !control::has_flag(flag::QUIET) {
        say_once_for_job(
            "the threads of OpenBLAS run in parallel, so their replay may diverge; by default they take turns, and always replay",
        );
    }
}

/// A large job would repeat the line for each rank.
fn say_once_for_job(line: &str) {
    let control = control::control_block();
    let path = [&control.folder[..control.folder_len as usize], b"/../", marks::WARNED.as_bytes(), b"\0"].concat();
    let opened = syscall::open(&path, syscall::O_WRONLY | syscall::O_CREATE_NEW);
    if let Ok(descriptor) = u32::try_from(opened) {
        syscall::close(descriptor);
    }
    if opened != neg_errno::EEXIST {
        log::line(format_args!("{line}"));
    }
}

/// # Safety
/// Only in a fork child while it has one thread.
pub(super) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { DOUBT.reset_after_fork() };
}
