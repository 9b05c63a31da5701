//! System calls 300 to 334, the last numbers that are specific to x86-64.

use super::{E2BIG, ENOSYS, EOVERFLOW, EPERM, PLAIN, call, on, out};
use crate::Blocking::{Indefinitely, OnDescriptor};
use crate::Bytes::{Buffers, Counted, Fixed, Flagged, Handle, Result as Returned, Whole};
use crate::Call;
use crate::DescriptorUse::{Aliases, CreatesPrivate, ObservesAll, Reads, Stats};
use crate::Effect::{Exec, Memory, Schedule};
use crate::Order::{Acquires, ChangesNames, Exchanges, Observes, ReleasesDescriptor};
use crate::Request::Prlimit;
use crate::Treatment::{ByRequest, Emulate, Execute, Filter};
use crate::When::{Error, SuccessOr};

#[rustfmt::skip]
pub(super) const CALLS: [Call; 35] = [
    /* 300 */
    call("fanotify_init", PLAIN),
    call("fanotify_mark", PLAIN),
    call("prlimit64", ByRequest(Prlimit)).writes(&[out(3, Fixed(16))]),
    // If the handle does not fit, its length is written. With `AT_HANDLE_MNT_ID_UNIQUE` the mount id has 64 bits.
    call("name_to_handle_at", Emulate(&[
        on(2, Handle, SuccessOr(EOVERFLOW)),
        on(3, Flagged { bytes: 4, argument: 4, mask: 1, set: false }, SuccessOr(EOVERFLOW)),
        on(3, Flagged { bytes: 8, argument: 4, mask: 1, set: true }, SuccessOr(EOVERFLOW)),
    ])),
    call("open_by_handle_at", PLAIN),
    call("clock_adjtime", Emulate(&[out(1, Fixed(208))])),
    call("syncfs", PLAIN).blocks(Indefinitely),
    // The kernel writes how many bytes of each message it sent.
    call("sendmmsg", Emulate(&[out(1, Counted { each: 64, most: 2 })]))
        .blocks(OnDescriptor).orders(ReleasesDescriptor).cancellation_point(),
    call("setns", PLAIN),
    call("getcpu", Emulate(&[out(0, Fixed(4)), out(1, Fixed(4))])),
    /* 310 */
    call("process_vm_readv", Emulate(&[out(1, Buffers { count: 2 })])),
    // The target may be the calling process itself.
    call("process_vm_writev", EPERM),
    call("kcmp", PLAIN),
    call("finit_module", EPERM),
    // If the structure is too long, the kernel writes its own size into it.
    call("sched_setattr", Emulate(&[on(1, Fixed(4), Error(E2BIG))])),
    // Newer kernels zero the rest of the buffer.
    call("sched_getattr", Emulate(&[out(1, Whole { length: 2 })])),
    call("renameat2", PLAIN).orders(ChangesNames).descriptors(Aliases(1, 3)),
    call("seccomp", Filter),
    call("getrandom", Emulate(&[out(0, Returned)])),
    call("memfd_create", PLAIN).descriptors(CreatesPrivate),
    /* 320 */
    call("kexec_file_load", EPERM),
    call("bpf", EPERM),
    call("execveat", Execute(Exec)),
    call("userfaultfd", ENOSYS),
    call("membarrier", Execute(Schedule)),
    call("mlock2", PLAIN),
    call("copy_file_range", Emulate(&[out(1, Fixed(8)), out(3, Fixed(8))]))
        .orders(Exchanges).descriptors(ObservesAll).cancellation_point(),
    call("preadv2", Emulate(&[out(1, Buffers { count: 2 })]))
        .blocks(OnDescriptor).orders(Acquires).descriptors(Reads).cancellation_point(),
    call("pwritev2", PLAIN).blocks(OnDescriptor).orders(ReleasesDescriptor).cancellation_point(),
    call("pkey_mprotect", Execute(Memory)),
    /* 330 */
    call("pkey_alloc", Execute(Memory)),
    call("pkey_free", Execute(Memory)),
    call("statx", Emulate(&[out(4, Fixed(256))])).orders(Observes).descriptors(Stats),
    call("io_pgetevents", ENOSYS).blocks(Indefinitely),
    // The kernel would write the CPU number into the registered area at any time.
    call("rseq", ENOSYS),
];
