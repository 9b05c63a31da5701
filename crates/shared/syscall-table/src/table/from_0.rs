//! System calls 0 to 99: files, memory, sockets and processes.

use super::{EINTR, PLAIN, call, on, out};
use crate::Blocking::{ForChild, ForFileLock, ForSignal, ForTime, Indefinitely, OnDescriptor, OnDevice, OnPath};
use crate::Bytes::{
    Address, Array, Buffers, Capped, Descriptors, Fixed, Message, Pages, Result as Returned, ResultAnd, Timeout, Value,
};
use crate::Call;
use crate::DescriptorUse::{
    Accepts, Aliases, Closes, Controls, CreatesPair, CreatesSocket, Duplicates, Lists, LooksUp, ObservesAll, Opens,
    Polls, Reads, Replaces, Selects,
};
use crate::Effect::{Exec, Exit, Memory, Processes, Schedule, Signals, Wait};
use crate::Order::{
    Acquires, Awaits, ByFcntlCommand, ByIoctlRequest, ByOpenFlags, ChangesNames, Exchanges, ExchangesDescriptor,
    MessageQueue, Observes, Reaps, Releases, ReleasesDescriptor, SemaphoreSet, SendsSignal,
};
use crate::Request::{Fcntl, Getsockopt, Ioctl, Msgctl, Semctl, Shmctl};
use crate::Timeout::{Milliseconds, Timespec, Timeval};
use crate::Treatment::{ByRequest, Emulate, Execute};
use crate::When::{Always, Error, Positive, SuccessOr};

#[rustfmt::skip]
pub(super) const CALLS: [Call; 100] = [
    /* 0 */
    call("read", Emulate(&[out(1, Returned)]))
        .blocks(OnDescriptor).orders(Acquires).descriptors(Reads).cancellation_point(),
    call("write", PLAIN).blocks(OnDescriptor).orders(ReleasesDescriptor).cancellation_point(),
    call("open", PLAIN).blocks(OnPath).orders(ByOpenFlags(1)).descriptors(Opens(0)).cancellation_point(),
    call("close", PLAIN).orders(ReleasesDescriptor).descriptors(Closes).cancellation_point(),
    call("stat", Emulate(&[out(1, Fixed(144))])).orders(Observes).descriptors(LooksUp(0)),
    call("fstat", Emulate(&[out(1, Fixed(144))])).orders(Observes).descriptors(Reads),
    call("lstat", Emulate(&[out(1, Fixed(144))])).orders(Observes).descriptors(LooksUp(0)),
    // The kernel also writes `revents` when a signal ends the wait.
    call("poll", Emulate(&[on(0, Array { count: 1, each: 8 }, SuccessOr(EINTR))]))
        .blocks(Indefinitely).timeout(Milliseconds(2)).orders(Awaits).descriptors(Polls).cancellation_point(),
    call("lseek", PLAIN),
    call("mmap", Execute(Memory)),
    /* 10 */
    call("mprotect", Execute(Memory)),
    call("munmap", Execute(Memory)),
    call("brk", Execute(Memory)),
    call("rt_sigaction", Execute(Signals)).writes(&[out(2, Fixed(32))]),
    call("rt_sigprocmask", Execute(Signals)).writes(&[out(2, Fixed(8))]),
    call("rt_sigreturn", Execute(Signals)),
    call("ioctl", ByRequest(Ioctl)).blocks(OnDevice).orders(ByIoctlRequest).descriptors(Reads).cancellation_point(),
    call("pread64", Emulate(&[out(1, Returned)])).orders(Acquires).descriptors(Reads).cancellation_point(),
    call("pwrite64", PLAIN).orders(ReleasesDescriptor).cancellation_point(),
    call("readv", Emulate(&[out(1, Buffers { count: 2 })]))
        .blocks(OnDescriptor).orders(Acquires).descriptors(Reads).cancellation_point(),
    /* 20 */
    call("writev", PLAIN).blocks(OnDescriptor).orders(ReleasesDescriptor).cancellation_point(),
    call("access", PLAIN).orders(Observes).descriptors(LooksUp(0)),
    call("pipe", Emulate(&[out(0, Fixed(8))])).descriptors(CreatesPair(0)),
    call("select", Emulate(&[
        out(1, Descriptors { count: 0 }), out(2, Descriptors { count: 0 }), out(3, Descriptors { count: 0 }),
        on(4, Timeout, Always),
    ])).blocks(Indefinitely).timeout(Timeval(4)).orders(Awaits).descriptors(Selects).cancellation_point(),
    call("sched_yield", Execute(Schedule)),
    call("mremap", Execute(Memory)),
    call("msync", PLAIN).cancellation_point(),
    call("mincore", Emulate(&[out(2, Pages { length: 1 })])),
    call("madvise", Execute(Memory)),
    call("shmget", PLAIN),
    /* 30 */
    call("shmat", Execute(Memory)),
    call("shmctl", ByRequest(Shmctl)),
    call("dup", PLAIN).descriptors(Duplicates),
    call("dup2", PLAIN).orders(Releases).descriptors(Replaces),
    call("pause", Execute(Signals)).blocks(ForSignal).cancellation_point(),
    call("nanosleep", Emulate(&[on(1, Fixed(16), Error(EINTR))]))
        .blocks(ForTime).timeout(Timespec(0)).cancellation_point(),
    call("getitimer", Emulate(&[out(1, Fixed(32))])),
    call("alarm", Execute(Signals)),
    call("setitimer", Execute(Signals)).writes(&[out(2, Fixed(32))]),
    call("getpid", PLAIN),
    /* 40 */
    call("sendfile", Emulate(&[out(2, Fixed(8))]))
        .blocks(Indefinitely).orders(Exchanges).descriptors(ObservesAll).cancellation_point(),
    call("socket", PLAIN).descriptors(CreatesSocket),
    call("connect", PLAIN).blocks(OnDescriptor).orders(ExchangesDescriptor).descriptors(Reads).cancellation_point(),
    call("accept", Emulate(&[out(1, Address { length: 2 })]))
        .blocks(OnDescriptor).orders(Acquires).descriptors(Accepts).cancellation_point(),
    call("sendto", PLAIN).blocks(OnDescriptor).orders(ReleasesDescriptor).cancellation_point(),
    // With MSG_TRUNC the result is the length of the whole datagram.
    call("recvfrom", Emulate(&[out(1, Capped { length: 2 }), out(4, Address { length: 5 })]))
        .blocks(OnDescriptor).orders(Acquires).descriptors(Reads).cancellation_point(),
    call("sendmsg", PLAIN).blocks(OnDescriptor).orders(ReleasesDescriptor).cancellation_point(),
    call("recvmsg", Emulate(&[out(1, Message)]))
        .blocks(OnDescriptor).orders(Acquires).descriptors(Reads).cancellation_point(),
    call("shutdown", PLAIN).orders(ReleasesDescriptor),
    call("bind", PLAIN).orders(Releases),
    /* 50 */
    call("listen", PLAIN).orders(ReleasesDescriptor),
    call("getsockname", Emulate(&[out(2, Fixed(4)), out(1, Value { length: 2 })])),
    call("getpeername", Emulate(&[out(2, Fixed(4)), out(1, Value { length: 2 })])),
    call("socketpair", Emulate(&[out(3, Fixed(8))])).descriptors(CreatesPair(3)),
    call("setsockopt", PLAIN),
    call("getsockopt", ByRequest(Getsockopt)),
    call("clone", Execute(Processes)),
    call("fork", Execute(Processes)),
    call("vfork", Execute(Processes)),
    call("execve", Execute(Exec)),
    /* 60 */
    call("exit", Execute(Exit)),
    call("wait4", Execute(Wait))
        .writes(&[on(1, Fixed(4), Positive), on(3, Fixed(144), Positive)]).blocks(ForChild(2)).orders(Reaps)
        .cancellation_point(),
    call("kill", Execute(Signals)).orders(SendsSignal),
    call("uname", Emulate(&[out(0, Fixed(390))])),
    call("semget", PLAIN),
    call("semop", PLAIN).blocks(Indefinitely).orders(SemaphoreSet),
    call("semctl", ByRequest(Semctl)).orders(SemaphoreSet),
    call("shmdt", Execute(Memory)),
    call("msgget", PLAIN),
    call("msgsnd", PLAIN).blocks(Indefinitely).orders(MessageQueue).cancellation_point(),
    /* 70 */
    call("msgrcv", Emulate(&[out(1, ResultAnd(8))])).blocks(Indefinitely).orders(MessageQueue).cancellation_point(),
    call("msgctl", ByRequest(Msgctl)).orders(MessageQueue),
    call("fcntl", ByRequest(Fcntl))
        .blocks(ForFileLock).orders(ByFcntlCommand).descriptors(Controls).cancellation_point(),
    call("flock", PLAIN).blocks(Indefinitely).orders(ExchangesDescriptor).descriptors(Reads).cancellation_point(),
    call("fsync", PLAIN).blocks(Indefinitely).cancellation_point(),
    call("fdatasync", PLAIN).blocks(Indefinitely).cancellation_point(),
    call("truncate", PLAIN).orders(Releases),
    call("ftruncate", PLAIN).orders(ReleasesDescriptor),
    call("getdents", Emulate(&[out(1, Returned)])).orders(Acquires).descriptors(Lists),
    // The result includes the terminating NUL.
    call("getcwd", Emulate(&[out(0, Returned)])),
    /* 80 */
    call("chdir", PLAIN),
    call("fchdir", PLAIN),
    call("rename", PLAIN).orders(ChangesNames).descriptors(Aliases(0, 1)),
    call("mkdir", PLAIN).orders(ChangesNames).descriptors(LooksUp(0)),
    call("rmdir", PLAIN).orders(ChangesNames).descriptors(LooksUp(0)),
    call("creat", PLAIN).blocks(OnPath).orders(ChangesNames).descriptors(Opens(0)).cancellation_point(),
    call("link", PLAIN).orders(ChangesNames).descriptors(Aliases(0, 1)),
    call("unlink", PLAIN).orders(ChangesNames).descriptors(LooksUp(0)),
    call("symlink", PLAIN).orders(ChangesNames).descriptors(Aliases(0, 1)),
    call("readlink", Emulate(&[out(1, Returned)])).orders(Observes).descriptors(LooksUp(0)),
    /* 90 */
    call("chmod", PLAIN),
    call("fchmod", PLAIN),
    call("chown", PLAIN),
    call("fchown", PLAIN),
    call("lchown", PLAIN),
    call("umask", PLAIN),
    call("gettimeofday", Emulate(&[out(0, Fixed(16)), out(1, Fixed(8))])),
    call("getrlimit", Emulate(&[out(1, Fixed(16))])),
    call("getrusage", Emulate(&[out(1, Fixed(144))])),
    call("sysinfo", Emulate(&[out(0, Fixed(112))])),
];
