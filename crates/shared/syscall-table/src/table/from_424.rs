//! System calls from 424 on, whose numbers all architectures share.

use super::{E2BIG, ENOSYS, PLAIN, call, on, out};
use crate::Blocking::{Indefinitely, OnPathAt};
use crate::Bytes::{Attribute, Counted, Fitting, Fixed, Sized, Value, Whole};
use crate::Call;
use crate::DescriptorUse::{ClosesRange, CreatesOther, LooksUp, Opens, Reads};
use crate::Effect::{Futex, Memory, Signals};
use crate::Order::{Awaits, ChangesNames, FutexWord, Observes, Releases, SendsSignal};
use crate::Request::QuotactlFd;
use crate::SignalMask::Direct;
use crate::Timeout::Timespec;
use crate::Treatment::{ByRequest, Emulate, Execute, Refuse};
use crate::When::{Error, SuccessOr};

/// The error for a CPU without shadow stacks, and for an attribute that no security module supports.
const EOPNOTSUPP: u16 = 95;

#[rustfmt::skip]
pub(super) const CALLS: &[Call] = &[
    /* 424 */
    call("pidfd_send_signal", Execute(Signals)).orders(SendsSignal),
    // The kernel writes into rings and buffers at any time.
    call("io_uring_setup", ENOSYS),
    call("io_uring_enter", ENOSYS),
    call("io_uring_register", ENOSYS),
    call("open_tree", PLAIN),
    call("move_mount", PLAIN),
    /* 430 */
    call("fsopen", PLAIN),
    call("fsconfig", PLAIN),
    call("fsmount", PLAIN),
    call("fspick", PLAIN),
    call("pidfd_open", PLAIN).descriptors(CreatesOther),
    // libc falls back to `clone`, whose arguments are in registers.
    call("clone3", ENOSYS),
    call("close_range", PLAIN).orders(Releases).descriptors(ClosesRange),
    call("openat2", PLAIN).blocks(OnPathAt).orders(ChangesNames).descriptors(Opens(1)).cancellation_point(),
    call("pidfd_getfd", PLAIN).descriptors(CreatesOther),
    call("faccessat2", PLAIN).orders(Observes).descriptors(LooksUp(1)),
    /* 440 */
    // This call could discard pages of the calling process itself.
    call("process_madvise", ENOSYS),
    call("epoll_pwait2", Emulate(&[out(1, Counted { each: 12, most: 2 })]))
        .blocks(Indefinitely).timeout(Timespec(3)).mask(Direct(4)).orders(Awaits).descriptors(Reads)
        .cancellation_point(),
    call("mount_setattr", PLAIN),
    call("quotactl_fd", ByRequest(QuotactlFd)),
    call("landlock_create_ruleset", PLAIN),
    call("landlock_add_rule", PLAIN),
    call("landlock_restrict_self", PLAIN),
    call("memfd_secret", PLAIN),
    call("process_mrelease", PLAIN),
    call("futex_waitv", Execute(Futex)).blocks(Indefinitely).orders(FutexWord),
    /* 450 */
    call("set_mempolicy_home_node", PLAIN),
    call("cachestat", Emulate(&[out(2, Fixed(40))])),
    call("fchmodat2", PLAIN),
    call("map_shadow_stack", Refuse(EOPNOTSUPP)),
    call("futex_wake", Execute(Futex)).orders(FutexWord),
    call("futex_wait", Execute(Futex)).blocks(Indefinitely).orders(FutexWord),
    call("futex_requeue", Execute(Futex)).orders(FutexWord),
    call("statmount", Emulate(&[out(1, Sized { most: 2 })])),
    call("listmount", Emulate(&[out(1, Counted { each: 8, most: 2 })])),
    // The length is also written on failure: it is the size needed, after some modules have answered or none.
    call("lsm_get_self_attr", Emulate(&[
        on(2, Fixed(4), SuccessOr(E2BIG)), on(2, Fixed(4), Error(EOPNOTSUPP)),
        on(1, Value { length: 2 }, SuccessOr(E2BIG)),
    ])),
    /* 460 */
    call("lsm_set_self_attr", PLAIN),
    call("lsm_list_modules", Emulate(&[on(1, Fixed(4), SuccessOr(E2BIG)), out(0, Value { length: 1 })])),
    call("mseal", Execute(Memory)),
    call("setxattrat", PLAIN),
    call("getxattrat", Emulate(&[out(4, Attribute)])),
    call("listxattrat", Emulate(&[out(3, Fitting { length: 4 })])),
    call("removexattrat", PLAIN),
    call("open_tree_attr", PLAIN),
    call("file_getattr", Emulate(&[out(2, Whole { length: 3 })])),
    call("file_setattr", PLAIN),
    /* 470 */
    call("listns", Emulate(&[out(1, Counted { each: 8, most: 2 })])),
    // This call belongs to `rseq`, which is refused.
    call("rseq_slice_yield", ENOSYS),
];
