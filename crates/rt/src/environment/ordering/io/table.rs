//! The table of how each system call synchronises through descriptors, files and signals.

use super::IoSync;

/// How a system call synchronises, as far as its number determines that.
#[derive(Clone, Copy, Debug)]
pub(super) enum Classification {
    Always(IoSync),
    /// Acts only on the descriptor in the first argument.
    OnDescriptor(IoSync),
    /// Depends on the open flags in the argument with this index.
    Opens(u8),
    /// Depends on the `fcntl` command.
    Fcntl,
    /// Depends on the `ioctl` request.
    Ioctl,
}

const COUNT: usize = 472;
pub(super) static KINDS: [Classification; COUNT] = {
    let mut kinds = [Classification::Always(IoSync::NOTHING); COUNT];
    let mut number = 0;
    while number < COUNT {
        if let Some(call) = relive_calls::find(number) {
            kinds[number] = classify(call.name);
        }
        number += 1;
    }
    kinds
};

const WRITING: &[&str] = &[
    "write",
    "writev",
    "pwrite64",
    "pwritev",
    "pwritev2",
    "sendto",
    "sendmsg",
    "sendmmsg",
    "close",
    "shutdown",
    "listen",
    "epoll_ctl",
    "timerfd_settime",
    "ftruncate",
    "fallocate",
];
const RELEASING: &[&str] = &["close_range", "bind", "dup2", "dup3", "truncate"];
const CONNECTING: &[&str] = &["connect", "flock"];
const ACQUIRING: &[&str] = &[
    "read",
    "readv",
    "pread64",
    "preadv",
    "preadv2",
    "recvfrom",
    "recvmsg",
    "recvmmsg",
    "accept",
    "accept4",
    "getdents",
    "getdents64",
];
const BOTH: &[&str] = &["splice", "tee", "vmsplice", "copy_file_range", "sendfile"];
const READY: &[&str] = &["poll", "ppoll", "select", "pselect6", "epoll_wait", "epoll_pwait", "epoll_pwait2"];
const OBSERVING: &[&str] =
    &["stat", "lstat", "fstat", "newfstatat", "statx", "access", "faccessat", "faccessat2", "readlink", "readlinkat"];
const MODIFYING_AND_OBSERVING: &[&str] = &[
    "creat",
    "openat2",
    "unlink",
    "unlinkat",
    "rename",
    "renameat",
    "renameat2",
    "mkdir",
    "mkdirat",
    "rmdir",
    "link",
    "linkat",
    "symlink",
    "symlinkat",
    "mknod",
    "mknodat",
];
const SEND: &[&str] = &["kill", "tkill", "tgkill", "rt_sigqueueinfo", "rt_tgsigqueueinfo", "pidfd_send_signal"];
const RECEIVE: &[&str] = &["rt_sigtimedwait", "rt_sigpending"];
const REAP: &[&str] = &["wait4", "waitid"];
const FUTEXES: &[&str] = &["futex", "futex_waitv", "futex_wake", "futex_wait", "futex_requeue"];

const fn classify(name: &str) -> Classification {
    const BY_KIND: &[(&[&str], IoSync)] = &[
        (RELEASING, IoSync::RELEASES),
        (ACQUIRING, IoSync::ACQUIRES),
        (BOTH, IoSync::EXCHANGES),
        (READY, IoSync::AWAITS),
        (OBSERVING, IoSync::OBSERVES),
        (MODIFYING_AND_OBSERVING, IoSync::MODIFIES_AND_OBSERVES),
        (SEND, IoSync::SENDS),
        (RECEIVE, IoSync::RECEIVES),
        (REAP, IoSync::REAPS),
        (FUTEXES, IoSync::FUTEX),
    ];
    if is_among(name, WRITING) {
        return Classification::OnDescriptor(IoSync::RELEASES);
    }
    if is_among(name, CONNECTING) {
        return Classification::OnDescriptor(IoSync::EXCHANGES);
    }
    if is_same(name.as_bytes(), b"open") {
        return Classification::Opens(1);
    }
    if is_same(name.as_bytes(), b"openat") {
        return Classification::Opens(2);
    }
    if is_same(name.as_bytes(), b"fcntl") {
        return Classification::Fcntl;
    }
    if is_same(name.as_bytes(), b"ioctl") {
        return Classification::Ioctl;
    }
    let mut index = 0;
    while index < BY_KIND.len() {
        if is_among(name, BY_KIND[index].0) {
            return Classification::Always(BY_KIND[index].1);
        }
        index += 1;
    }
    Classification::Always(IoSync::NOTHING)
}

const fn is_among(name: &str, list: &[&str]) -> bool {
    let mut index = 0;
    while index < list.len() {
        if is_same(name.as_bytes(), list[index].as_bytes()) {
            return true;
        }
        index += 1;
    }
    false
}

const fn is_same(one: &[u8], other: &[u8]) -> bool {
    let mut at = 0;
    while at < one.len() && at < other.len() && one[at] == other[at] {
        at += 1;
    }
    at == one.len() && at == other.len()
}

#[cfg(test)]
mod tests {
    use super::{
        ACQUIRING, BOTH, CONNECTING, FUTEXES, IoSync, KINDS, MODIFYING_AND_OBSERVING, OBSERVING, READY, REAP, RECEIVE,
        RELEASING, SEND, WRITING, is_among,
    };
    use relive_sys::linux::syscall::number::{
        CLOSE, EPOLL_PWAIT, FCNTL, GETPID, OPENAT, READ, SENDFILE, TGKILL, WRITE,
    };

    #[test]
    fn calls_are_found_by_their_names() {
        let expected = [
            (READ, IoSync::ACQUIRES),
            (WRITE, IoSync::RELEASES.on_descriptor(0)),
            (CLOSE, IoSync::RELEASES.on_descriptor(0)),
            (SENDFILE, IoSync::EXCHANGES),
            (EPOLL_PWAIT, IoSync::AWAITS),
            (TGKILL, IoSync::SENDS),
            (GETPID, IoSync::NOTHING),
            (usize::MAX, IoSync::NOTHING),
        ];
        for (number, sync) in expected {
            assert_eq!(IoSync::of(number, &[0; 6]), sync, "{number}");
        }
    }

    #[test]
    fn arguments_distinguish_file_locks_and_file_creation() {
        let of = |number, argument: [usize; 3]| IoSync::of(number, &[argument[0], argument[1], argument[2], 0, 0, 0]);
        assert_eq!(
            [1, 6, 7, 37, 38].map(|command| of(FCNTL, [3, command, 0]).synchronises()),
            [false, true, true, true, true]
        );
        assert_eq!(of(OPENAT, [0, 0, 0o2_000_000]), IoSync::OBSERVES);
        assert_eq!(of(OPENAT, [0, 0, 0o301]), IoSync::MODIFIES_AND_OBSERVES);
    }

    #[test]
    fn each_name_is_a_system_call_in_exactly_one_list() {
        let lists = [
            WRITING,
            RELEASING,
            ACQUIRING,
            BOTH,
            CONNECTING,
            READY,
            OBSERVING,
            MODIFYING_AND_OBSERVING,
            SEND,
            RECEIVE,
            REAP,
            FUTEXES,
        ];
        for name in lists.concat() {
            assert!(
                (0..KINDS.len()).any(|number| relive_calls::find(number).is_some_and(|call| call.name == name)),
                "{name}"
            );
            assert_eq!(lists.iter().filter(|list| is_among(name, list)).count(), 1, "{name}");
        }
    }
}
