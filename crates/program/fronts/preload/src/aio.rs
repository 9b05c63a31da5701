//! POSIX asynchronous I/O (`aio_read` and related functions) while the environment is recorded.
//!
//! Each request becomes a job of `crate::jobs` instead of going to glibc's helper threads. The state of a request is
//! read and written only under the job table's lock, so replay sees the same answers.

use crate::callbacks::SigEvent;
use crate::jobs::{self, Job, Locked};
use crate::notify;
use crate::real::{errno_result, real as declare};
use crate::unsupported::{list_by_thread, refuse};
use core::ffi::c_int;
use relive_rt::environment::ordering::io;
use relive_rt::environment::seccomp::enforcement::filtered_call;
use relive_rt::gate::kernel_clock;
use relive_rt::state::control;
use relive_sys::front;
use relive_sys::linux::constants::F_GETFL;
use relive_sys::linux::constants::errno::{EAGAIN, EBADF, EINVAL, EIO};
use relive_sys::linux::syscall::number::{FCNTL, FDATASYNC, FSYNC, PREAD64, PWRITE64, READ, WRITE};

declare! {
    real_error = c"aio_error", fn(block: *const Aiocb) -> c_int;
    real_return = c"aio_return", fn(block: *mut Aiocb) -> isize;
    real_suspend = c"aio_suspend", fn(list: List, count: c_int, timeout: *const [i64; 2]) -> c_int;
    real_all = c"lio_listio", fn(mode: c_int, list: List, count: c_int, event: *const SigEvent) -> c_int;
    real_cancel = c"aio_cancel", fn(fd: c_int, block: *mut Aiocb) -> c_int;
}

/// glibc's `struct aiocb`.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Aiocb {
    fd: c_int,
    operation: c_int,
    priority: c_int,
    buffer: usize,
    bytes: usize,
    event: SigEvent,
    inner: [u64; 2],
    error: c_int,
    result: isize,
    offset: i64,
    rest: [u64; 4],
}

const _: () = assert!(size_of::<Aiocb>() == 168);

type List = *const *mut Aiocb;

/// Values of `aio_lio_opcode`, followed by two private values for the modes of `aio_fsync`.
pub(crate) const READS: c_int = 0;
pub(crate) const WRITES: c_int = 1;
const NOTHING: c_int = 2;
const SYNCS: c_int = 3;
const SYNCS_DATA: c_int = 4;
const EINPROGRESS: c_int = 115;
/// `AIO_PRIO_DELTA_MAX`
const PRIORITY_MAX: c_int = 20;

unsafe fn perform(block: usize, how: c_int) -> isize {
    const ESPIPE: isize = -29;
    // SAFETY: the pointer is a live block that the program passed.
    let &Aiocb { fd, buffer, bytes, offset, .. } = unsafe { &*(block as *const Aiocb) };
    let words = [fd as usize, buffer, bytes, offset as usize, 0, 0];
    kernel_clock::may_wake();
    io::release(fd as usize, 0);
    // SAFETY: the descriptor and the buffer come from the program's request.
    let result = unsafe {
        let placed = |with_offset, without| match filtered_call(with_offset, words) {
            ESPIPE => filtered_call(without, words),
            result => result,
        };
        match how {
            READS => placed(PREAD64, READ),
            WRITES => placed(PWRITE64, WRITE),
            SYNCS => filtered_call(FSYNC, words),
            _ => filtered_call(FDATASYNC, words),
        }
    };
    kernel_clock::may_have_waited();
    io::acquire(0);
    result
}

unsafe fn publish(block: usize, result: isize) {
    // SAFETY: the pointer is a live block that the program passed.
    unsafe {
        let block = block as *mut Aiocb;
        (*block).result = result.max(-1);
        (*block).error = -result.min(0) as c_int;
    }
}

/// Starts a request. Returns 0 or an error number.
unsafe fn request(locked: &mut Locked, block: *mut Aiocb, how: c_int, list: Option<usize>) -> c_int {
    // SAFETY: the pointer is a live block that the program passed.
    unsafe {
        let (fd, event) = ((*block).fd, Some((*block).event));
        let is_invalid = matches!(how, READS | WRITES) && !(0..=PRIORITY_MAX).contains(&(*block).priority);
        if is_invalid && !control::quirks().ignores_aio_priority {
            ((*block).error, (*block).result) = (EINVAL, -1);
            return EINVAL;
        }
        ((*block).error, (*block).result) = (EINPROGRESS, 0);
        let job = Job { block: block.addr(), perform, how, publish, queue: Some(fd), list, event };
        if locked.begin(job) {
            return 0;
        }
        ((*block).error, (*block).result) = (EAGAIN, -1);
        EAGAIN
    }
}

/// Implements `aio_read` or `aio_write`, depending on `how`.
///
/// # Safety
/// Same contract as these functions.
pub(crate) unsafe fn transfer(block: *mut Aiocb, how: c_int) -> c_int {
    // SAFETY: guaranteed by the caller.
    errno_result(jobs::with(|locked| unsafe { request(locked, block, how, None) }))
}

/// Implements `aio_fsync`.
///
/// # Safety
/// Same contract as `aio_fsync`.
pub(crate) unsafe fn sync(operation: c_int, block: *mut Aiocb) -> c_int {
    const O_DSYNC: c_int = 0o10000;
    const O_SYNC: c_int = 0o4_010_000;
    let how = match operation {
        O_SYNC => SYNCS,
        O_DSYNC => SYNCS_DATA,
        _ => return errno_result(EINVAL),
    };
    // SAFETY: guaranteed by the caller.
    unsafe {
        if filtered_call(FCNTL, [(*block).fd as usize, F_GETFL, 0, 0, 0, 0]) < 0 {
            return errno_result(EBADF);
        }
        transfer(block, how)
    }
}

/// Implements `lio_listio`.
///
/// # Safety
/// Same contract as `lio_listio`.
unsafe fn transfer_all(mode: c_int, list: List, count: c_int, event: *const SigEvent) -> c_int {
    const WAIT: c_int = 0;
    const NOWAIT: c_int = 1;
    if !matches!(mode, WAIT | NOWAIT) || count < 0 {
        return errno_result(EINVAL);
    }
    // SAFETY: guaranteed by the caller.
    let blocks = || (0..count as usize).map(|index| unsafe { *list.add(index) }).filter(|block| !block.is_null());
    // SAFETY: as above.
    let (error, list_event) = jobs::with(|locked| unsafe {
        let Some(index) = locked.list(event.as_ref().copied().filter(|_| mode == NOWAIT)) else {
            return (EAGAIN, None);
        };
        let mut error = 0;
        for block in blocks().filter(|&block| (*block).operation != NOTHING) {
            if request(locked, block, (*block).operation, Some(index)) != 0 {
                error = EIO;
            }
        }
        let list_event = locked.release_list(index);
        if mode == WAIT {
            while blocks().any(|block| is_in_progress(block)) {
                locked.wait(None);
            }
            if blocks().any(|block| (*block).operation != NOTHING && (*block).error != 0) {
                error = EIO;
            }
        }
        (error, list_event)
    });
    if let Some(event) = list_event {
        jobs::send_notification(&event);
    }
    errno_result(error)
}

unsafe fn is_in_progress(block: *const Aiocb) -> bool {
    // SAFETY: the pointer is a live block that the program passed.
    unsafe { (*block).error == EINPROGRESS }
}

front!(
    /// `lio_listio`
    lio_listio,
    4,
    all_front
);
front!(
    /// `lio_listio64`
    lio_listio64,
    4,
    all_front
);

unsafe extern "C" fn all_front(mode: c_int, list: List, count: c_int, event: *const SigEvent, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, and the program upholds the function's contract.
    unsafe {
        if notify::applies() {
            return transfer_all(mode, list, count, event);
        }
        if list_by_thread(list.addr(), count as usize, event.addr()) {
            refuse("lio_listio with SIGEV_THREAD", pc);
        }
        real_all(mode, list, count, event)
    }
}

macro_rules! fronts {
    ($($name:ident, $also:ident, $arity:tt, $front:ident($($arg:ident: $ty:ty),*) -> $ret:ty = $real:ident, $own:expr;)*) => {$(
        front!(#[doc = concat!("`", stringify!($name), "`")] $name, $arity, $front);
        front!(#[doc = concat!("`", stringify!($also), "`")] $also, $arity, $front);

        unsafe extern "C" fn $front($($arg: $ty,)* _pc: usize) -> $ret {
            // SAFETY: the arguments are passed on unchanged, and the program upholds the function's contract.
            unsafe { if notify::applies() { $own } else { $real($($arg),*) } }
        }
    )*};
}

fronts! {
    aio_error, aio_error64, 1, error_front(block: *const Aiocb) -> c_int = real_error,
        jobs::with(|_| (*block).error);
    aio_return, aio_return64, 1, return_front(block: *mut Aiocb) -> isize = real_return,
        jobs::with(|_| (*block).result);
    aio_suspend, aio_suspend64, 3,
        suspend_front(list: List, count: c_int, timeout: *const [i64; 2]) -> c_int = real_suspend,
        suspend(list, count, timeout);
    aio_cancel, aio_cancel64, 2, cancel_front(fd: c_int, block: *mut Aiocb) -> c_int = real_cancel,
        cancel(fd, block);
}

unsafe fn suspend(list: List, count: c_int, timeout: *const [i64; 2]) -> c_int {
    // SAFETY: the program passed a valid list, and a valid or null timeout.
    unsafe {
        let until = jobs::deadline(timeout);
        let blocks = || (0..count.max(0) as usize).map(|index| *list.add(index)).filter(|block| !block.is_null());
        errno_result(jobs::with(|locked| {
            while blocks().count() > 0 && blocks().all(|block| is_in_progress(block)) {
                if !locked.wait(until) {
                    return EAGAIN;
                }
            }
            0
        }))
    }
}

/// Implements `aio_cancel`. As in glibc, a request can be cancelled only while it waits behind another one.
unsafe fn cancel(fd: c_int, block: *mut Aiocb) -> c_int {
    const ECANCELED: isize = -125;
    const CANCELED: c_int = 0;
    const NOT_CANCELED: c_int = 1;
    const ALL_DONE: c_int = 2;
    // SAFETY: the call takes no pointers.
    if unsafe { filtered_call(FCNTL, [fd as usize, F_GETFL, 0, 0, 0, 0]) } < 0 {
        return errno_result(EBADF);
    }
    let is_meant = |job: &Job| job.queue == Some(fd) && (block.is_null() || job.block == block.addr());
    let cancels = !control::quirks().never_cancels_aio;
    // SAFETY: the pointer is null or a live block that the program passed.
    if cancels && unsafe { block.as_ref() }.is_some_and(|block| block.fd != fd) {
        return errno_result(EINVAL);
    }
    let mut result = ALL_DONE;
    loop {
        let (cancelled, is_pending) = jobs::with(|locked| {
            let cancelled = if cancels { locked.cancel_waiting(is_meant, ECANCELED) } else { None };
            (cancelled, locked.any(is_meant))
        });
        let Some(notifications) = cancelled else { return if is_pending { NOT_CANCELED } else { result } };
        notifications.iter().flatten().for_each(jobs::send_notification);
        result = CANCELED;
        // A handler may have submitted the block again.
        if !block.is_null() {
            return result;
        }
    }
}
