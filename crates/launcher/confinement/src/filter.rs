//! The seccomp filter of a confined process. It lists what is allowed, so a call that a later kernel adds is refused.
//!
//! A replay answers the program's calls from the trace, and so needs few of its own. The filter leaves out what Landlock
//! does not cover on some kernel: sockets, `io_uring`, System V IPC, keyrings, namespaces, a file's mode, owner, times and
//! attributes, `truncate`, a terminal's `ioctl`s, and the limits and scheduling of other processes.
//!
//! A refused call fails with `ENOSYS`, on which glibc tries an older one. So does each call of the x32 ABI, whose numbers
//! are not listed. A call of the 32-bit ABI kills the process.

#[allow(clippy::wildcard_imports, reason = "the lists name more than a hundred of its constants")]
use linux_raw_sys::general::*;
use relive_sys::linux::confinement::INSTRUCTIONS_MAX;
use relive_sys::linux::seccomp::AUDIT_ARCH_X86_64;
use rustix::io::Errno;
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch, sock_filter,
};
use std::collections::BTreeMap;

/// The calls that are allowed with any arguments.
#[rustfmt::skip]
const ALLOWED: &[u32] = &[
    // Descriptors that the process has. Landlock decides which files it can get.
    __NR_read, __NR_write, __NR_readv, __NR_writev, __NR_pread64, __NR_pwrite64, __NR_preadv, __NR_pwritev, __NR_lseek,
    __NR_close, __NR_close_range, __NR_dup, __NR_dup2, __NR_dup3, __NR_pipe, __NR_pipe2, __NR_eventfd2,
    __NR_memfd_create, __NR_fstat, __NR_fstatfs, __NR_fgetxattr, __NR_ftruncate, __NR_fallocate, __NR_fadvise64,
    __NR_fsync, __NR_fdatasync, __NR_flock, __NR_sendfile, __NR_copy_file_range, __NR_getdents64, __NR_poll, __NR_ppoll,
    __NR_select, __NR_pselect6, __NR_epoll_create1, __NR_epoll_ctl, __NR_epoll_wait, __NR_epoll_pwait,
    // Only a connected pair of sockets can be made.
    __NR_sendto, __NR_sendmsg, __NR_recvfrom, __NR_recvmsg,
    // Paths. Landlock does not restrict looking one up.
    __NR_stat, __NR_lstat, __NR_newfstatat, __NR_statx, __NR_statfs, __NR_access, __NR_faccessat, __NR_faccessat2,
    __NR_readlink, __NR_readlinkat, __NR_getcwd, __NR_chdir, __NR_fchdir, __NR_umask, __NR_unlink, __NR_unlinkat,
    __NR_rename, __NR_renameat, __NR_renameat2, __NR_execve, __NR_execveat,
    // Memory.
    __NR_mmap, __NR_munmap, __NR_mremap, __NR_mprotect, __NR_brk, __NR_madvise, __NR_msync, __NR_mincore,
    __NR_remap_file_pages, __NR_mlock, __NR_mlock2, __NR_munlock, __NR_mlockall, __NR_munlockall, __NR_mseal,
    __NR_membarrier, __NR_pkey_alloc, __NR_pkey_free, __NR_pkey_mprotect, __NR_map_shadow_stack,
    // Threads and children.
    __NR_fork, __NR_vfork, __NR_exit, __NR_exit_group, __NR_wait4, __NR_waitid, __NR_set_tid_address,
    __NR_set_robust_list, __NR_rseq, __NR_arch_prctl, __NR_prctl, __NR_personality, __NR_seccomp, __NR_futex,
    __NR_futex_waitv, __NR_futex_wait, __NR_futex_wake, __NR_futex_requeue, __NR_sched_yield, __NR_restart_syscall,
    __NR_setrlimit,
    // Other processes, where Landlock keeps these calls inside the confinement.
    __NR_ptrace, __NR_process_vm_readv, __NR_process_vm_writev, __NR_get_robust_list, __NR_tkill, __NR_tgkill,
    __NR_rt_sigqueueinfo, __NR_rt_tgsigqueueinfo,
    // Signals and time.
    __NR_rt_sigaction, __NR_rt_sigprocmask, __NR_rt_sigreturn, __NR_rt_sigpending, __NR_rt_sigtimedwait,
    __NR_rt_sigsuspend, __NR_sigaltstack, __NR_signalfd4, __NR_pause, __NR_alarm, __NR_getitimer, __NR_setitimer,
    __NR_timer_create, __NR_timer_settime, __NR_timer_gettime, __NR_timer_getoverrun, __NR_timer_delete, __NR_nanosleep,
    __NR_clock_nanosleep, __NR_clock_gettime, __NR_clock_getres, __NR_gettimeofday, __NR_time, __NR_times,
    // Questions about the process and the machine.
    __NR_getpid, __NR_gettid, __NR_getppid, __NR_getpgrp, __NR_getpgid, __NR_getsid, __NR_getuid, __NR_geteuid,
    __NR_getgid, __NR_getegid, __NR_getresuid, __NR_getresgid, __NR_getgroups, __NR_getrlimit, __NR_getrusage,
    __NR_getpriority, __NR_getcpu, __NR_getrandom, __NR_sched_getaffinity, __NR_sched_getattr, __NR_sched_getparam,
    __NR_sched_getscheduler, __NR_sysinfo, __NR_uname,
];

/// Holds if the argument with this index has this value in the bits of this mask. The kernel reads only the low 32 bits
/// of each argument that is tested.
type Test = (u8, u32, u32);

const fn is(index: u8, value: u32) -> Test {
    (index, u32::MAX, value)
}

/// The calls that are allowed if all tests of one of their rows hold.
fn restricted() -> Vec<(u32, Vec<Test>)> {
    const TCGETS: u32 = 0x5401;
    const TIOCGWINSZ: u32 = 0x5413;
    const AF_UNIX: u32 = 1;
    const SOCK_STREAM: u32 = 1;
    const NAMESPACES: u32 =
        CLONE_NEWNS | CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWIPC | CLONE_NEWUSER | CLONE_NEWPID | CLONE_NEWNET;
    let mut rows = vec![
        (__NR_clone, vec![(0, NAMESPACES, 0)]),
        // A datagram socket can send to any address, even if it is one of a pair.
        (__NR_socketpair, vec![is(0, AF_UNIX), (1, !O_CLOEXEC, SOCK_STREAM)]),
        // A process that joined the terminal's foreground group could outlast the replay there.
        (__NR_setpgid, vec![is(0, 0), is(1, 0)]),
    ];
    rows.extend([TCGETS, TIOCGWINSZ].map(|request| (__NR_ioctl, vec![is(1, request)])));
    // `F_SETOWN` and `O_ASYNC` would send signals, and locks and leases would hold up other processes.
    let commands = [F_DUPFD, F_DUPFD_CLOEXEC, F_GETFD, F_SETFD, F_GETFL, F_GET_SEALS, F_ADD_SEALS];
    rows.extend(commands.map(|command| (__NR_fcntl, vec![is(1, command)])));
    rows.extend([__NR_prlimit64, __NR_sched_setattr, __NR_sched_setaffinity].map(|call| (call, vec![is(0, 0)])));
    // Before Linux 6.2, Landlock lets a process truncate a file that it does not open for writing.
    for (call, flags) in [(__NR_open, 1), (__NR_openat, 2)] {
        let tests = [(flags, O_TRUNC, 0), (flags, O_ACCMODE, O_WRONLY), (flags, O_ACCMODE, O_RDWR)];
        rows.extend(tests.map(|test| (call, vec![test])));
    }
    rows
}

/// The part of the filter for all calls but the [`ALLOWED`] ones.
fn compile() -> Result<BpfProgram, BackendError> {
    let condition =
        |index, operation, value: u32| SeccompCondition::new(index, SeccompCmpArgLen::Dword, operation, value.into());
    let mut rules: BTreeMap<i64, Vec<SeccompRule>> = BTreeMap::new();
    for (call, tests) in restricted() {
        let masked = |(index, mask, value): Test| condition(index, SeccompCmpOp::MaskedEq(mask.into()), value);
        let conditions = tests.into_iter().map(masked).collect::<Result<_, _>>()?;
        rules.entry(call.into()).or_default().push(SeccompRule::new(conditions)?);
    }
    // Before Linux 6.12 Landlock lets signals out. At least no call can reach a whole group, or all processes.
    let one_process = [condition(0, SeccompCmpOp::Gt, 0)?, condition(0, SeccompCmpOp::Le, i32::MAX.cast_unsigned())?];
    rules.insert(__NR_kill.into(), vec![SeccompRule::new(one_process.into())?]);
    let refuse = SeccompAction::Errno(Errno::NOSYS.raw_os_error().cast_unsigned());
    SeccompFilter::new(rules, refuse, SeccompAction::Allow, TargetArch::x86_64)?.try_into()
}

/// Instructions that allow the [`ALLOWED`] calls, and otherwise go on behind their end.
///
/// seccompiler would make five instructions of each call, and the kernel needs two milliseconds to load that many. These
/// take two for each range of consecutive numbers.
fn allow_ranges() -> BpfProgram {
    const LOAD: u16 = 0x20;
    const IF_EQUAL: u16 = 0x15;
    const IF_GREATER: u16 = 0x25;
    const IF_AT_LEAST: u16 = 0x35;
    const RETURN: u16 = 0x06;
    /// Offsets in `struct seccomp_data`.
    const NUMBER: u32 = 0;
    const ARCHITECTURE: u32 = 4;
    let mut numbers = ALLOWED.to_vec();
    numbers.sort_unstable();
    let ranges: Vec<&[u32]> = numbers.chunk_by(|one, next| one + 1 == *next).collect();
    let plain = |code, k| sock_filter { code, jt: 0, jf: 0, k };
    let jump = |skipped: usize| u8::try_from(skipped).expect("a jump reaches over all ranges");
    let mut program = vec![
        plain(LOAD, ARCHITECTURE),
        sock_filter { jf: jump(2 * ranges.len() + 2), ..plain(IF_EQUAL, AUDIT_ARCH_X86_64) },
        plain(LOAD, NUMBER),
    ];
    for (later, range) in (0..ranges.len()).rev().zip(ranges) {
        program.push(sock_filter { jf: jump(2 * later + 2), ..plain(IF_AT_LEAST, range[0]) });
        program.push(sock_filter {
            jt: (later == 0).into(),
            jf: jump(2 * later),
            ..plain(IF_GREATER, range[range.len() - 1])
        });
    }
    program.push(plain(RETURN, SeccompAction::Allow.into()));
    program
}

/// The filter's instructions, as the kernel reads them.
pub(crate) fn program() -> Vec<u8> {
    let program = [allow_ranges(), compile().expect("the constant rules are valid")].concat();
    assert!(program.len() <= INSTRUCTIONS_MAX, "the starter has room for the filter");
    let mut bytes = Vec::with_capacity(program.len() * size_of::<u64>());
    for it in program {
        bytes.extend_from_slice(&it.code.to_ne_bytes());
        bytes.extend_from_slice(&[it.jt, it.jf]);
        bytes.extend_from_slice(&it.k.to_ne_bytes());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::{ALLOWED, program, restricted};
    use linux_raw_sys::general as linux;
    use relive_sys::linux::seccomp::{Call, Denial, Filter, is_valid};

    fn filter() -> Filter {
        let code = program().leak().as_chunks().0;
        assert!(is_valid(code));
        Filter::new(code, None)
    }

    fn call(number: u32, [first, second, third]: [u32; 3]) -> Call {
        Call::new(number as usize, &[first, second, third, 0, 0, 0].map(|it| it as usize), 0)
    }

    #[test]
    fn only_the_listed_calls_of_the_64_bit_abi_are_allowed() {
        const X32: u32 = 1 << 30;
        const AUDIT_ARCH_I386: u32 = 0x4000_0003;
        let (filter, restricted) = (filter(), restricted());
        for number in 0..1024 {
            let plain = call(number, [0; 3]);
            if restricted.iter().all(|(call, _)| *call != number) {
                assert_eq!(filter.denial(&plain).is_none(), ALLOWED.contains(&number), "{number}");
            } else {
                assert!(!ALLOWED.contains(&number), "{number}");
            }
            assert!(filter.denial(&call(X32 | number, [0; 3])).is_some(), "{number}");
            let old = Call { architecture: AUDIT_ARCH_I386, ..plain };
            assert!(matches!(filter.denial(&old), Some(Denial::KillsProcess(_))), "{number}");
        }
    }

    /// A new kernel's Landlock would hide a mistake in these.
    #[test]
    fn the_arguments_that_older_landlock_lets_through_are_refused() {
        let filter = filter();
        let allows = |number, arguments| filter.denial(&call(number, arguments)).is_none();
        let kills = [7, 0, -1, -7].map(|pid: i32| allows(linux::__NR_kill, [pid.cast_unsigned(), 9, 0]));
        assert_eq!(kills, [true, false, false, false]);
        for (mode, is_allowed) in [false, true, true, false].into_iter().enumerate() {
            let flags = mode as u32 | linux::O_TRUNC;
            assert_eq!(
                [allows(linux::__NR_open, [0, flags, 0]), allows(linux::__NR_openat, [0, 0, flags])],
                [is_allowed; 2]
            );
        }
        for command in [linux::F_SETOWN, linux::F_SETOWN_EX, linux::F_SETFL, linux::F_SETLEASE] {
            assert!(!allows(linux::__NR_fcntl, [1, command, 0]), "{command}");
        }
        let [tiocsti, tioclinux] = [0x5412, 0x541C];
        assert!(!allows(linux::__NR_ioctl, [1, tiocsti, 0]) && !allows(linux::__NR_ioctl, [1, tioclinux, 0]));
        assert!(!allows(linux::__NR_clone, [linux::CLONE_NEWUSER, 0, 0]) && allows(linux::__NR_clone, [17, 0, 0]));
    }
}
