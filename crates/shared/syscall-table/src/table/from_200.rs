//! System calls 200 to 299: futexes, timers, event descriptors and the `*at` calls.

use super::{EFAULT, EINTR, ENOSYS, EPERM, PLAIN, call, on, out};
use crate::Blocking::{ForChild, ForTime, Indefinitely, OnDescriptor, OnFutex, OnPathAt};
use crate::Bytes::{
    Address, Array, Buffers, Counted, Descriptors, Fixed, Flagged, Messages, Nodes, Result as Returned, Timeout,
};
use crate::Call;
use crate::DescriptorUse::{
    Accepts, AddsToPoller, Aliases, CreatesOther, CreatesPair, CreatesPoller, CreatesPrivate, Lists, LooksUp,
    ObservesAll, Opens, Polls, Reads, Replaces, Selects, Stats,
};
use crate::Effect::{Exit, Futex, Memory, Signals, ThreadState, Wait};
use crate::Order::{
    Acquires, Awaits, ByOpenFlags, ChangesNames, Exchanges, FutexWord, Observes, PosixQueue, Reaps, Releases,
    ReleasesDescriptor, SemaphoreSet, SendsSignal,
};
use crate::Request::Keyctl;
use crate::SignalMask::{Direct, Indirect};
use crate::Timeout::{Milliseconds, Timespec, TimespecOrDeadline};
use crate::Treatment::{ByRequest, Emulate, Execute, Refuse};
use crate::When::{Always, Error, Positive, SuccessOr, Unless};

#[rustfmt::skip]
pub(super) const CALLS: [Call; 100] = [
    /* 200 */
    call("tkill", Execute(Signals)).orders(SendsSignal),
    call("time", Emulate(&[out(0, Fixed(8))])),
    call("futex", Execute(Futex)).blocks(OnFutex).orders(FutexWord),
    call("sched_setaffinity", PLAIN),
    call("sched_getaffinity", Emulate(&[out(2, Returned)])),
    call("set_thread_area", ENOSYS),
    // The kernel writes into the buffers of asynchronous requests at any time.
    call("io_setup", ENOSYS),
    call("io_destroy", ENOSYS),
    call("io_getevents", ENOSYS).blocks(Indefinitely),
    call("io_submit", ENOSYS),
    /* 210 */
    call("io_cancel", ENOSYS),
    call("get_thread_area", ENOSYS),
    call("lookup_dcookie", ENOSYS),
    call("epoll_create", PLAIN).descriptors(CreatesPoller),
    call("epoll_ctl_old", ENOSYS),
    call("epoll_wait_old", ENOSYS),
    call("remap_file_pages", Execute(Memory)),
    call("getdents64", Emulate(&[out(1, Returned)])).orders(Acquires).descriptors(Lists),
    call("set_tid_address", Execute(ThreadState)),
    // Only the kernel restarts calls this way. A program that makes this call has nothing to restart.
    call("restart_syscall", Refuse(EINTR)),
    /* 220 */
    call("semtimedop", PLAIN).blocks(Indefinitely).orders(SemaphoreSet),
    call("fadvise64", PLAIN),
    call("timer_create", Execute(Signals)).writes(&[out(2, Fixed(4))]),
    call("timer_settime", Execute(Signals)).writes(&[out(3, Fixed(32))]),
    call("timer_gettime", Emulate(&[out(1, Fixed(32))])),
    call("timer_getoverrun", PLAIN),
    call("timer_delete", Execute(Signals)),
    call("clock_settime", PLAIN),
    call("clock_gettime", Emulate(&[out(1, Fixed(16))])),
    call("clock_getres", Emulate(&[out(1, Fixed(16))])),
    /* 230 */
    // With `TIMER_ABSTIME` the remaining time is not written.
    call("clock_nanosleep", Emulate(&[
        on(3, Flagged { bytes: 16, argument: 1, mask: 1, set: false }, Error(EINTR)),
    ])).blocks(ForTime).timeout(TimespecOrDeadline { time: 2, flags: 1 }).cancellation_point(),
    call("exit_group", Execute(Exit)),
    call("epoll_wait", Emulate(&[out(1, Counted { each: 12, most: 2 })]))
        .blocks(Indefinitely).timeout(Milliseconds(3)).orders(Awaits).descriptors(Reads).cancellation_point(),
    call("epoll_ctl", PLAIN).orders(ReleasesDescriptor).descriptors(AddsToPoller),
    call("tgkill", Execute(Signals)).orders(SendsSignal),
    call("utimes", PLAIN),
    call("vserver", ENOSYS),
    // A page's NUMA node does not affect its contents.
    call("mbind", PLAIN),
    call("set_mempolicy", PLAIN),
    call("get_mempolicy", Emulate(&[out(0, Fixed(4)), out(1, Nodes { most: 2 })])),
    /* 240 */
    call("mq_open", PLAIN).descriptors(CreatesOther),
    call("mq_unlink", PLAIN),
    call("mq_timedsend", PLAIN).blocks(Indefinitely).orders(PosixQueue).cancellation_point(),
    call("mq_timedreceive", Emulate(&[out(1, Returned), out(3, Fixed(4))]))
        .blocks(Indefinitely).orders(PosixQueue).cancellation_point(),
    call("mq_notify", PLAIN),
    call("mq_getsetattr", Emulate(&[out(2, Fixed(64))])),
    call("kexec_load", EPERM),
    // The kernel clears the fields of the `siginfo_t` even if the call fails.
    call("waitid", Execute(Wait))
        .writes(&[on(2, Fixed(28), Unless(EFAULT)), out(4, Fixed(144))]).blocks(ForChild(3)).orders(Reaps)
        .cancellation_point(),
    call("add_key", PLAIN),
    call("request_key", PLAIN),
    /* 250 */
    call("keyctl", ByRequest(Keyctl)),
    call("ioprio_set", PLAIN),
    call("ioprio_get", PLAIN),
    call("inotify_init", PLAIN).descriptors(CreatesOther),
    call("inotify_add_watch", PLAIN),
    call("inotify_rm_watch", PLAIN),
    call("migrate_pages", PLAIN),
    call("openat", PLAIN).blocks(OnPathAt).orders(ByOpenFlags(2)).descriptors(Opens(1)).cancellation_point(),
    call("mkdirat", PLAIN).orders(ChangesNames).descriptors(LooksUp(1)),
    call("mknodat", PLAIN).orders(ChangesNames).descriptors(LooksUp(1)),
    /* 260 */
    call("fchownat", PLAIN),
    call("futimesat", PLAIN),
    call("newfstatat", Emulate(&[out(2, Fixed(144))])).orders(Observes).descriptors(Stats),
    call("unlinkat", PLAIN).orders(ChangesNames).descriptors(LooksUp(1)),
    call("renameat", PLAIN).orders(ChangesNames).descriptors(Aliases(1, 3)),
    call("linkat", PLAIN).orders(ChangesNames).descriptors(Aliases(1, 3)),
    call("symlinkat", PLAIN).orders(ChangesNames).descriptors(Aliases(0, 2)),
    call("readlinkat", Emulate(&[out(2, Returned)])).orders(Observes).descriptors(LooksUp(1)),
    call("fchmodat", PLAIN),
    call("faccessat", PLAIN).orders(Observes).descriptors(LooksUp(1)),
    /* 270 */
    call("pselect6", Emulate(&[
        out(1, Descriptors { count: 0 }), out(2, Descriptors { count: 0 }), out(3, Descriptors { count: 0 }),
        on(4, Timeout, Always),
    ])).blocks(Indefinitely).timeout(Timespec(4)).mask(Indirect(5)).orders(Awaits).descriptors(Selects)
        .cancellation_point(),
    call("ppoll", Emulate(&[on(0, Array { count: 1, each: 8 }, SuccessOr(EINTR)), on(2, Timeout, Always)]))
        .blocks(Indefinitely).timeout(Timespec(2)).mask(Direct(3)).orders(Awaits).descriptors(Polls)
        .cancellation_point(),
    call("unshare", PLAIN),
    call("set_robust_list", Execute(ThreadState)),
    call("get_robust_list", Execute(ThreadState)).writes(&[out(1, Fixed(8)), out(2, Fixed(8))]),
    call("splice", Emulate(&[out(1, Fixed(8)), out(3, Fixed(8))]))
        .blocks(Indefinitely).orders(Exchanges).descriptors(ObservesAll).cancellation_point(),
    call("tee", PLAIN).blocks(Indefinitely).orders(Exchanges).descriptors(ObservesAll).cancellation_point(),
    call("sync_file_range", PLAIN).cancellation_point(),
    // The direction of the copy depends on the descriptor: the read end of a pipe fills the buffers.
    call("vmsplice", ENOSYS).blocks(Indefinitely).orders(Exchanges).descriptors(ObservesAll).cancellation_point(),
    call("move_pages", Emulate(&[out(4, Array { count: 1, each: 4 })])),
    /* 280 */
    call("utimensat", PLAIN),
    call("epoll_pwait", Emulate(&[out(1, Counted { each: 12, most: 2 })]))
        .blocks(Indefinitely).timeout(Milliseconds(3)).mask(Direct(4)).orders(Awaits).descriptors(Reads)
        .cancellation_point(),
    call("signalfd", PLAIN).descriptors(CreatesOther),
    call("timerfd_create", PLAIN).descriptors(CreatesPrivate),
    call("eventfd", PLAIN).descriptors(CreatesPrivate),
    call("fallocate", PLAIN).orders(ReleasesDescriptor).cancellation_point(),
    call("timerfd_settime", Emulate(&[out(3, Fixed(32))])).orders(ReleasesDescriptor),
    call("timerfd_gettime", Emulate(&[out(1, Fixed(32))])),
    call("accept4", Emulate(&[out(1, Address { length: 2 })]))
        .blocks(OnDescriptor).orders(Acquires).descriptors(Accepts).cancellation_point(),
    call("signalfd4", PLAIN).descriptors(CreatesOther),
    /* 290 */
    call("eventfd2", PLAIN).descriptors(CreatesPrivate),
    call("epoll_create1", PLAIN).descriptors(CreatesPoller),
    call("dup3", PLAIN).orders(Releases).descriptors(Replaces),
    call("pipe2", Emulate(&[out(0, Fixed(8))])).descriptors(CreatesPair(0)),
    call("inotify_init1", PLAIN).descriptors(CreatesOther),
    call("preadv", Emulate(&[out(1, Buffers { count: 2 })])).orders(Acquires).descriptors(Reads).cancellation_point(),
    call("pwritev", PLAIN).orders(ReleasesDescriptor).cancellation_point(),
    call("rt_tgsigqueueinfo", Execute(Signals)).orders(SendsSignal),
    // Samples are written into mapped memory at any time.
    call("perf_event_open", EPERM),
    call("recvmmsg", Emulate(&[out(1, Messages { count: 2 }), on(4, Fixed(16), Positive)]))
        .blocks(OnDescriptor).orders(Acquires).descriptors(Reads).cancellation_point(),
];
