//! The program's seccomp filters. The runtime keeps and evaluates them, because the kernel would apply them to its calls too.
//!
//! Each call of the program is evaluated before anything else handles it, in a recording and in its replay, so a denied
//! call has no record. This file answers the calls that install filters, at all levels. [`enforcement`] takes their actions
//! where the runtime is preloaded, and `crates/program/rt/src/environment/process/exec/filtered.rs` carries them across
//! `execve`.

pub mod enforcement;

use super::dispatch::{active_thread, denied};
use crate::gate::replay::syscalls as replayed;
use crate::state::control::{self, Mode};
use crate::state::level::is_syscall_level;
use crate::state::{checked_memory, filters, log, thread, vfork_child};
use crate::stream::writer;
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use relive_patch::handover::Handover;
use relive_sys::linux::constants::neg_errno::{EACCES, EFAULT, EINVAL, ENOMEM, ESRCH};
use relive_sys::linux::seccomp::{self, Filter, Instruction, PR_SET_SECCOMP};
use relive_sys::linux::syscall::number::{PRCTL, SECCOMP};
use relive_sys::linux::syscall::{self, syscall6};

const PR_GET_SECCOMP: usize = 21;
/// The operations of `seccomp`. The modes of `prctl` are greater by one.
const SET_MODE_STRICT: u32 = 0;
const SET_MODE_FILTER: u32 = 1;
const GET_ACTION_AVAIL: u32 = 2;
const GET_NOTIF_SIZES: u32 = 3;
/// The flags of [`SET_MODE_FILTER`].
const TSYNC: u32 = 1;
const NEW_LISTENER: u32 = 8;
const TSYNC_ESRCH: u32 = 16;
const WAIT_KILLABLE_RECV: u32 = 32;
/// With `LOG` and `SPEC_ALLOW`, which change no result.
const SUPPORTED_FLAGS: u32 = TSYNC | TSYNC_ESRCH | 0b110;

/// Whether the trace was recorded without [`relive_trace::Quirks::loses_seccomp_filters`].
pub(crate) fn keeps_filters() -> bool {
    !control::quirks().loses_seccomp_filters
}

/// Puts the filters in force that the image has inherited.
pub(crate) fn inherit(handover: &Handover) {
    if let Some(filter) = handover.filter() {
        if !enforcement::start() {
            log::fail(format_args!("process {}: there is no memory for its seccomp filter", syscall::getpid()));
        }
        filters::OF_ALL_THREADS.set(Some(filter));
    }
}

/// Gives those filters to the kernel instead, in an image whose calls the runtime will not see.
pub(crate) fn leave_to_kernel(handover: &Handover) {
    if let Some(Err(error)) = handover.filter().map(Filter::give_to_kernel) {
        log::fail(format_args!(
            "process {}: its seccomp filter can't be installed (error {})",
            syscall::getpid(),
            -error
        ));
    }
}

/// The result of a call that installs a filter or asks about filters. `None` for any other call.
#[inline]
pub(crate) fn request(number: usize, arguments: &[usize; 6]) -> Option<isize> {
    if !matches!(number, SECCOMP | PRCTL) || !keeps_filters() && !is_syscall_level() {
        return None;
    }
    let [first, second, third, ..] = *arguments;
    let outcome = match (number, first as u32 as usize) {
        (SECCOMP, _) => operate(first as u32, second as u32, third),
        (_, PR_GET_SECCOMP) => filters::current().map(|_| Ok(SET_MODE_FILTER as isize + 1))?,
        (_, PR_SET_SECCOMP) if !keeps_filters() => operate((second as u32).wrapping_sub(1), 0, third),
        (_, PR_SET_SECCOMP) => match second {
            1 => operate(SET_MODE_STRICT, 0, 0),
            2 => operate(SET_MODE_FILTER, 0, third),
            _ => Err(EINVAL),
        },
        _ => return None,
    };
    let (Ok(result) | Err(result)) = outcome;
    Some(result)
}

#[cold]
fn operate(operation: u32, flags: u32, address: usize) -> Result<isize, isize> {
    /// The sizes of `struct seccomp_notif`, `struct seccomp_notif_resp` and `struct seccomp_data`.
    const NOTIF_SIZES: [u8; 6] = [80, 0, 24, 0, 64, 0];
    match (operation, flags) {
        (SET_MODE_STRICT, 0) if keeps_filters() && (address != 0 || filters::current().is_some()) => Err(EINVAL),
        (SET_MODE_STRICT, 0) => install(Vec::new(), 0),
        (SET_MODE_FILTER, _) if flags & !SUPPORTED_FLAGS == 0 => install(read_filter(address)?, flags),
        (SET_MODE_FILTER, _) if keeps_filters() && asks_for_listener(flags) => {
            // libseccomp tries each flag without a filter. It must go on to the call that gets a line.
            read_filter(address)?;
            denied::report_listener();
            Err(EINVAL)
        }
        (GET_ACTION_AVAIL, 0) => Ok(has_action(address)),
        (GET_NOTIF_SIZES, 0) if keeps_filters() => {
            checked_memory::write(address, &NOTIF_SIZES).then_some(0).ok_or(EFAULT)
        }
        _ => Err(EINVAL),
    }
}

/// Whether the kernel would accept these flags, and return a descriptor.
fn asks_for_listener(flags: u32) -> bool {
    let is_ambiguous = flags & (TSYNC | TSYNC_ESRCH) == TSYNC;
    flags & !(SUPPORTED_FLAGS | WAIT_KILLABLE_RECV) == NEW_LISTENER && !is_ambiguous
}

/// The result of `SECCOMP_GET_ACTION_AVAIL` for the action at `address`.
pub(crate) fn has_action(address: usize) -> isize {
    const EOPNOTSUPP: isize = -95;
    let mut action = [0; 4];
    if control::quirks().simplifies_kernel_rules {
        0
    } else if !checked_memory::read(address, &mut action) {
        EFAULT
    } else if seccomp::is_action(u32::from_le_bytes(action)) {
        0
    } else {
        EOPNOTSUPP
    }
}

fn read_filter(address: usize) -> Result<Vec<Instruction>, isize> {
    let mut program = [[0; 8]; 2];
    checked_memory::read(address, program.as_flattened_mut()).then_some(()).ok_or(EFAULT)?;
    let [length, start] = program.map(usize::from_le_bytes);
    // The kernel checks the caller's right before it reads the instructions.
    let unreadable = [1usize, 0];
    // SAFETY: this call fails in any case.
    if recorded(|| unsafe { syscall6(SECCOMP, 1, 0, unreadable.as_ptr().addr(), 0, 0, 0) }) == EACCES {
        return Err(EACCES);
    }
    let mut code = vec![[0; 8]; usize::from(length as u16)];
    checked_memory::read(start, code.as_flattened_mut()).then_some(()).ok_or(EFAULT)?;
    if seccomp::is_valid(&code) { Ok(code) } else { Err(EINVAL) }
}

fn install(code: Vec<Instruction>, flags: u32) -> Result<isize, isize> {
    let earlier = filters::current();
    let is_for_all = flags & TSYNC != 0 && !vfork_child::is_child();
    if is_for_all && keeps_filters() {
        match recorded(|| diverging_thread(earlier)) {
            0 => {}
            _ if flags & TSYNC_ESRCH != 0 => return Err(ESRCH),
            tid => return Ok(tid),
        }
    }
    if keeps_filters() && !Filter::has_room(earlier, code.len()) || !enforcement::start() {
        return Err(ENOMEM);
    }
    let filter = Some(&*Box::leak(Box::new(Filter::new(code.leak(), earlier))));
    filters::own().set(filter);
    if is_for_all {
        filters::OF_ALL_THREADS.set(filter);
    }
    if is_for_all && !keeps_filters() {
        thread::each(|other| {
            other.filter().set(filter);
            true
        });
    }
    Ok(0)
}

/// The id of a thread that has a filter which is not in the chain of `own`, or 0.
fn diverging_thread(own: Option<&Filter>) -> isize {
    let is_in_chain = |theirs| own.is_some_and(|own| own.chain().any(|filter| core::ptr::eq(filter, theirs)));
    let mut found = 0;
    thread::each(|other| {
        if !other.finished() && other.filter().get().is_some_and(|theirs| !is_in_chain(theirs)) {
            found = other.tid();
        }
        found == 0
    });
    found as isize
}

/// The result of `find` in the recording, which is stored as that of a `seccomp` call.
fn recorded(find: impl FnOnce() -> isize) -> isize {
    let Some(thread) = active_thread() else { return find() };
    if control::mode() == Mode::Replay {
        return replayed::take(SECCOMP).result;
    }
    let result = find();
    // SAFETY: the record has no data.
    unsafe { writer::append_syscall(thread, SECCOMP, result, &|_| {}) };
    result
}
