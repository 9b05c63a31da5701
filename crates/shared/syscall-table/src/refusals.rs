//! Decides which refused calls the user is warned about: those where the kernel might have answered differently.

use crate::{Memory, Resolved, Treatment, find, resolve};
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
    use super::REFUSED_BY_KERNELS;
    use crate::{Request, Resolved, Treatment, find};
    use std::vec::Vec;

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
