//! Decides which refused calls the user is warned about: those where the kernel might have answered differently,
//! unless the program only probes for them.

use crate::{Effect, Memory, Resolved, Treatment, find, resolve, row};
use core::fmt::{self, Display, Formatter};

/// Calls and requests that every x86-64 kernel fails with the errno of their row.
const REFUSED_BY_KERNELS: &[&str] = &[
    "uselib",
    "_sysctl",
    "create_module",
    "get_kernel_syms",
    "query_module",
    "nfsservctl",
    "getpmsg",
    "putpmsg",
    "afs_syscall",
    "tuxcall",
    "security",
    "set_thread_area",
    "get_thread_area",
    "epoll_ctl_old",
    "epoll_wait_old",
    "vserver",
    "restart_syscall",
    "PR_GET_SHADOW_STACK_STATUS",
    "PR_SET_SHADOW_STACK_STATUS",
    "PR_LOCK_SHADOW_STACK_STATUS",
    "PR_GET_CFI",
    "PR_SET_CFI",
    "ARCH_CET_STATUS",
    "ARCH_CET_DISABLE",
    "ARCH_CET_LOCK",
    "ARCH_CET_EXEC",
    "ARCH_CET_ALLOC_SHSTK",
];

/// The calls that set up asynchronous I/O. Many kernels and containers lack it, so programs probe for it.
const ASYNCHRONOUS_IO: &[&str] = &["io_uring_setup", "io_setup"];

/// What a program does without it: it builds or runs a loop that waits for descriptors, or it does the I/O itself.
const SUBSTITUTES: &[&str] = &[
    "epoll_create",
    "epoll_create1",
    "epoll_ctl",
    "epoll_wait",
    "epoll_pwait",
    "epoll_pwait2",
    "poll",
    "ppoll",
    "select",
    "pselect6",
    "eventfd",
    "eventfd2",
    "pipe",
    "pipe2",
    "signalfd",
    "signalfd4",
    "timerfd_create",
    "pread64",
    "preadv",
    "preadv2",
    "pwrite64",
    "pwritev",
    "pwritev2",
];

/// Calls that say nothing about where a thread is heading, besides those on its memory, locks and registers.
const HOUSEKEEPING: &[&str] = &["close", "getpid", "gettid", "getrandom", "clock_gettime", "gettimeofday", "time"];

/// Whether other calls can do the job of the refused call `number`.
pub fn has_substitutes(number: usize) -> bool {
    ASYNCHRONOUS_IO.contains(&row(number).name)
}

/// What a thread's next call says about a refused call that [has substitutes](has_substitutes).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sequel {
    /// The thread does without the refused call, which was therefore a probe.
    Substitute,
    /// Nothing yet.
    Housekeeping,
    /// The thread may be reporting the error, or giving up.
    Other,
}

impl Sequel {
    /// The meaning of the call `number`.
    pub fn of(number: usize) -> Self {
        let call = row(number);
        match call.treatment {
            _ if SUBSTITUTES.contains(&call.name) => Self::Substitute,
            // The thread may try again with other flags.
            _ if HOUSEKEEPING.contains(&call.name) || has_substitutes(number) => Self::Housekeeping,
            Treatment::Execute(Effect::Memory | Effect::Futex | Effect::Schedule | Effect::ThreadState) => {
                Self::Housekeeping
            }
            _ => Self::Other,
        }
    }
}

/// A refused call that might have succeeded without relive. Displays as `call` or `call (request)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denied {
    /// The system call.
    pub call: &'static str,
    /// The request, if only that request is refused.
    pub request: Option<&'static str>,
}

impl Denied {
    /// `None` if the call is not refused, or if the kernel would fail it in the same way.
    pub fn of(number: usize, arguments: &[usize; 6], memory: &impl Memory) -> Option<Self> {
        let (call, Ok(Resolved::Refuse(_))) = (find(number)?, resolve(number, arguments, memory)) else { return None };
        let request = match call.treatment {
            Treatment::ByRequest(request) => request.find(arguments).map(|row| row.name),
            _ => None,
        };
        Some(Self { call: call.name, request }).filter(|denied| !is_refused_by_kernels(denied.name()))
    }

    /// The name of its row, which no other refusal has.
    pub fn name(&self) -> &'static str {
        self.request.unwrap_or(self.call)
    }
}

pub(crate) fn is_refused_by_kernels(name: &str) -> bool {
    REFUSED_BY_KERNELS.contains(&name)
}

impl Display for Denied {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.call)?;
        self.request.map_or(Ok(()), |request| write!(f, " ({request})"))
    }
}

#[cfg(test)]
mod tests {
    use super::{ASYNCHRONOUS_IO, HOUSEKEEPING, REFUSED_BY_KERNELS, SUBSTITUTES, Sequel};
    use crate::{Request, Resolved, Treatment, find, number_of};
    use std::vec::Vec;

    #[test]
    fn each_call_after_a_probe_has_its_meaning() {
        let housekeeping = [ASYNCHRONOUS_IO, HOUSEKEEPING, &["mmap", "futex"]].concat();
        let other = ["write", "openat", "io_uring_enter", "tgkill", "exit_group"];
        for (names, sequel) in
            [(SUBSTITUTES, Sequel::Substitute), (&housekeeping, Sequel::Housekeeping), (&other, Sequel::Other)]
        {
            for name in names {
                assert_eq!(number_of(name).map(Sequel::of), Some(sequel), "{name}");
            }
        }
    }

    #[test]
    fn each_silent_refusal_names_one_refused_row() {
        let calls = (0..1024).filter_map(find).filter(|call| matches!(call.treatment, Treatment::Refuse(_)));
        let rows = Request::ALL.iter().flat_map(|request| request.lists().iter().copied().flatten());
        let rows = rows.filter(|row| matches!(row.resolved, Resolved::Refuse(_)));
        let refused: Vec<_> = calls.map(|call| call.name).chain(rows.map(|row| row.name)).collect();
        for name in REFUSED_BY_KERNELS {
            assert_eq!(refused.iter().filter(|found| *found == name).count(), 1, "{name}");
        }
    }
}
