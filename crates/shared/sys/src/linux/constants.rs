//! Constants of the Linux x86-64 interface that several files need, under the names of the man pages.
//!
//! Each has the type that most of its users need. A file that needs another type converts the value defined here.
//! The values come from `linux-raw-sys`, except for the few for which it has no integer.
// The man pages document these names.
#![allow(missing_docs)]

use linux_raw_sys::{auxvec, elf, general, prctl};

// The sizes of a page and of a huge one, and the longest path with its NUL.
pub const PAGE: usize = 4096;
pub const PAGE_U64: u64 = PAGE as u64;
pub const HUGE_PAGE: usize = 2 << 20;
pub const PATH_MAX: usize = general::PATH_MAX as usize;

// Signal numbers.
pub const SIGILL: u32 = general::SIGILL;
pub const SIGTRAP: u32 = general::SIGTRAP;
pub const SIGBUS: u32 = general::SIGBUS;
pub const SIGFPE: u32 = general::SIGFPE;
pub const SIGKILL: u32 = general::SIGKILL;
pub const SIGSEGV: u32 = general::SIGSEGV;
pub const SIGPIPE: u32 = general::SIGPIPE;
pub const SIGCHLD: u32 = general::SIGCHLD;
pub const SIGCONT: u32 = general::SIGCONT;
pub const SIGSTOP: u32 = general::SIGSTOP;
pub const SIGTTOU: u32 = general::SIGTTOU;
pub const SIGURG: u32 = general::SIGURG;
pub const SIGWINCH: u32 = general::SIGWINCH;
pub const SIGXFSZ: u32 = general::SIGXFSZ;
pub const SIGSYS: u32 = general::SIGSYS;

// `sigaction(2)` and `sigprocmask(2)`.
pub const SIG_DFL: usize = 0;
pub const SIG_IGN: usize = 1;
pub const SIG_BLOCK: usize = general::SIG_BLOCK as usize;
pub const SIG_UNBLOCK: usize = general::SIG_UNBLOCK as usize;
pub const SIG_SETMASK: usize = general::SIG_SETMASK as usize;
pub const SA_SIGINFO: usize = general::SA_SIGINFO as usize;
pub const SA_RESTORER: usize = general::SA_RESTORER as usize;
pub const SA_ONSTACK: usize = general::SA_ONSTACK as usize;
pub const SA_RESTART: usize = general::SA_RESTART as usize;
pub const SA_NODEFER: u64 = general::SA_NODEFER as u64;
pub const SA_RESETHAND: usize = general::SA_RESETHAND as usize;

// `si_code` and `sigevent(7)`.
pub const SI_KERNEL: i32 = general::SI_KERNEL as i32;
pub const SI_TIMER: i32 = general::SI_TIMER;
pub const CLD_EXITED: u32 = general::CLD_EXITED;
pub const SIGEV_THREAD: i32 = general::SIGEV_THREAD as i32;

// `mmap(2)`, `mremap(2)` and `madvise(2)`.
pub const PROT_READ: usize = general::PROT_READ as usize;
pub const PROT_WRITE: usize = general::PROT_WRITE as usize;
pub const PROT_EXEC: usize = general::PROT_EXEC as usize;
pub const READ_WRITE: usize = PROT_READ | PROT_WRITE;
pub const MAP_SHARED: usize = general::MAP_SHARED as usize;
pub const MAP_PRIVATE: usize = general::MAP_PRIVATE as usize;
pub const MAP_TYPE: usize = general::MAP_TYPE as usize;
pub const MAP_FIXED: usize = general::MAP_FIXED as usize;
pub const MAP_ANONYMOUS: usize = general::MAP_ANONYMOUS as usize;
pub const MAP_FIXED_NOREPLACE: usize = general::MAP_FIXED_NOREPLACE as usize;
pub const MREMAP_MAYMOVE: usize = general::MREMAP_MAYMOVE as usize;
pub const MREMAP_FIXED: usize = general::MREMAP_FIXED as usize;
pub const MREMAP_DONTUNMAP: usize = general::MREMAP_DONTUNMAP as usize;
pub const MADV_DONTNEED: usize = general::MADV_DONTNEED as usize;
pub const MADV_HUGEPAGE: usize = general::MADV_HUGEPAGE as usize;
pub const MADV_NOHUGEPAGE: usize = general::MADV_NOHUGEPAGE as usize;

// `shmat(2)` and `shmctl(2)`.
pub const SHM_REMAP: usize = 0o40000;
pub const SHM_EXEC: usize = 0o100_000;
pub const IPC_STAT: usize = 2;

// `open(2)`, `fcntl(2)`, `access(2)` and `memfd_create(2)`.
pub const O_RDWR: isize = general::O_RDWR as isize;
pub const O_ACCMODE: usize = general::O_ACCMODE as usize;
pub const O_TRUNC: usize = general::O_TRUNC as usize;
pub const O_APPEND: u32 = general::O_APPEND;
pub const O_CLOEXEC: usize = general::O_CLOEXEC as usize;
pub const AT_FDCWD: isize = general::AT_FDCWD as isize;
pub const AT_EMPTY_PATH: usize = general::AT_EMPTY_PATH as usize;
pub const TIMER_ABSTIME: usize = general::TIMER_ABSTIME as usize;
pub const CLOCK_THREAD_CPUTIME_ID: u32 = general::CLOCK_THREAD_CPUTIME_ID;

/// The arguments of `openat` and the types of files, with the widths that they have in C.
pub mod open {
    pub use linux_raw_sys::general::{
        AT_FDCWD, O_ACCMODE, O_APPEND, O_CREAT, O_EXCL, O_PATH, O_RDWR, O_TRUNC, O_WRONLY, S_IFMT, S_IFREG,
    };
}

pub const F_GETFL: usize = general::F_GETFL as usize;
pub const F_DUPFD_CLOEXEC: usize = general::F_DUPFD_CLOEXEC as usize;
pub const X_OK: usize = general::X_OK as usize;
pub const MFD_CLOEXEC: usize = general::MFD_CLOEXEC as usize;

// `clone(2)` and `waitid(2)`.
pub const CLONE_VM: u64 = general::CLONE_VM as u64;
pub const CLONE_VFORK: usize = general::CLONE_VFORK as usize;
pub const CLONE_THREAD: usize = general::CLONE_THREAD as usize;
pub const P_PID: usize = general::P_PID as usize;
pub const WEXITED: usize = general::WEXITED as usize;
pub const WSTOPPED: usize = general::WSTOPPED as usize;
pub const WNOHANG: usize = general::WNOHANG as usize;
pub const WNOWAIT: usize = general::WNOWAIT as usize;
pub const WCLONE: usize = general::__WCLONE as usize;
pub const WALL: usize = general::__WALL as usize;

// `getrlimit(2)`.
pub const RLIMIT_STACK: usize = general::RLIMIT_STACK as usize;
pub const RLIMIT_CORE: usize = general::RLIMIT_CORE as usize;
pub const RLIMIT_NOFILE: usize = general::RLIMIT_NOFILE as usize;

// `prctl(2)` and `arch_prctl(2)`.
pub const PR_SET_NAME: usize = prctl::PR_SET_NAME as usize;
pub const PR_GET_TSC: usize = prctl::PR_GET_TSC as usize;
pub const PR_SET_TSC: usize = prctl::PR_SET_TSC as usize;
pub const PR_TSC_ENABLE: usize = prctl::PR_TSC_ENABLE as usize;
pub const PR_SET_SYSCALL_USER_DISPATCH: usize = prctl::PR_SET_SYSCALL_USER_DISPATCH as usize;
pub const PR_SET_PTRACER: usize = prctl::PR_SET_PTRACER as usize;
pub const PR_GET_TID_ADDRESS: usize = prctl::PR_GET_TID_ADDRESS as usize;
pub const ARCH_SET_GS: usize = 0x1001;
pub const ARCH_SET_FS: usize = 0x1002;
pub const ARCH_GET_FS: usize = 0x1003;
pub const ARCH_GET_GS: usize = 0x1004;

// The auxiliary vector, `getauxval(3)`, and program headers, `elf(5)`.
pub const AT_NULL: usize = auxvec::AT_NULL as usize;
pub const AT_IGNORE: usize = auxvec::AT_IGNORE as usize;
pub const AT_PHDR: usize = auxvec::AT_PHDR as usize;
pub const AT_PHNUM: usize = auxvec::AT_PHNUM as usize;
pub const AT_ENTRY: usize = auxvec::AT_ENTRY as usize;
pub const AT_EXECFN: usize = auxvec::AT_EXECFN as usize;
pub const AT_SYSINFO_EHDR: usize = auxvec::AT_SYSINFO_EHDR as usize;
pub const PT_LOAD: u32 = elf::PT_LOAD;
pub const PT_DYNAMIC: u32 = elf::PT_DYNAMIC;

/// `futex(2)`: the commands, their flags, the parts of a futex that has an owner, and the operations of `FUTEX_WAKE_OP`.
pub mod futex {
    use linux_raw_sys::general;

    pub const WAIT: usize = general::FUTEX_WAIT as usize;
    pub const WAKE: usize = general::FUTEX_WAKE as usize;
    pub const REQUEUE: usize = general::FUTEX_REQUEUE as usize;
    pub const CMP_REQUEUE: usize = general::FUTEX_CMP_REQUEUE as usize;
    pub const WAKE_OP: usize = general::FUTEX_WAKE_OP as usize;
    pub const LOCK_PI: usize = general::FUTEX_LOCK_PI as usize;
    pub const UNLOCK_PI: usize = general::FUTEX_UNLOCK_PI as usize;
    pub const TRYLOCK_PI: usize = general::FUTEX_TRYLOCK_PI as usize;
    pub const WAIT_BITSET: usize = general::FUTEX_WAIT_BITSET as usize;
    pub const WAKE_BITSET: usize = general::FUTEX_WAKE_BITSET as usize;
    pub const WAIT_REQUEUE_PI: usize = general::FUTEX_WAIT_REQUEUE_PI as usize;
    pub const CMP_REQUEUE_PI: usize = general::FUTEX_CMP_REQUEUE_PI as usize;
    pub const LOCK_PI2: usize = general::FUTEX_LOCK_PI2 as usize;
    pub const PRIVATE_FLAG: usize = general::FUTEX_PRIVATE_FLAG as usize;
    pub const CLOCK_REALTIME: usize = general::FUTEX_CLOCK_REALTIME as usize;

    pub const BITSET_MATCH_ANY: u32 = general::FUTEX_BITSET_MATCH_ANY;
    pub const WAITERS: u32 = general::FUTEX_WAITERS;
    pub const OWNER_DIED: u32 = general::FUTEX_OWNER_DIED;
    pub const TID_MASK: u32 = general::FUTEX_TID_MASK;

    pub const OP_SET: u32 = general::FUTEX_OP_SET;
    pub const OP_ADD: u32 = general::FUTEX_OP_ADD;
    pub const OP_OR: u32 = general::FUTEX_OP_OR;
    pub const OP_ANDN: u32 = general::FUTEX_OP_ANDN;
    pub const OP_XOR: u32 = general::FUTEX_OP_XOR;
    pub const OP_OPARG_SHIFT: u32 = general::FUTEX_OP_OPARG_SHIFT;
    pub const OP_CMP_EQ: u32 = general::FUTEX_OP_CMP_EQ;
    pub const OP_CMP_NE: u32 = general::FUTEX_OP_CMP_NE;
    pub const OP_CMP_LT: u32 = general::FUTEX_OP_CMP_LT;
    pub const OP_CMP_LE: u32 = general::FUTEX_OP_CMP_LE;
    pub const OP_CMP_GT: u32 = general::FUTEX_OP_CMP_GT;
    pub const OP_CMP_GE: u32 = general::FUTEX_OP_CMP_GE;
}

/// Error numbers as libc stores them in `errno`, and as the pthread functions return them.
pub mod errno {
    use linux_raw_sys::errno;

    pub const EPERM: i32 = errno::EPERM as i32;
    pub const ENOENT: i32 = errno::ENOENT as i32;
    pub const ESRCH: i32 = errno::ESRCH as i32;
    pub const EINTR: i32 = errno::EINTR as i32;
    pub const EIO: i32 = errno::EIO as i32;
    pub const EBADF: i32 = errno::EBADF as i32;
    pub const EAGAIN: i32 = errno::EAGAIN as i32;
    pub const ENOMEM: i32 = errno::ENOMEM as i32;
    pub const EACCES: i32 = errno::EACCES as i32;
    pub const EFAULT: i32 = errno::EFAULT as i32;
    pub const EBUSY: i32 = errno::EBUSY as i32;
    pub const EEXIST: i32 = errno::EEXIST as i32;
    pub const EINVAL: i32 = errno::EINVAL as i32;
    pub const EMFILE: i32 = errno::EMFILE as i32;
    pub const EDEADLK: i32 = errno::EDEADLK as i32;
    pub const ENOSYS: i32 = errno::ENOSYS as i32;
    pub const ETIMEDOUT: i32 = errno::ETIMEDOUT as i32;
}

/// Error numbers as a raw system call returns them: negated.
pub mod neg_errno {
    use super::errno;

    pub const EPERM: isize = -(errno::EPERM as isize);
    pub const ENOENT: isize = -(errno::ENOENT as isize);
    pub const ESRCH: isize = -(errno::ESRCH as isize);
    pub const EINTR: isize = -(errno::EINTR as isize);
    pub const EBADF: isize = -(errno::EBADF as isize);
    pub const EAGAIN: isize = -(errno::EAGAIN as isize);
    pub const ENOMEM: isize = -(errno::ENOMEM as isize);
    pub const EACCES: isize = -(errno::EACCES as isize);
    pub const EFAULT: isize = -(errno::EFAULT as isize);
    pub const EEXIST: isize = -(errno::EEXIST as isize);
    pub const EINVAL: isize = -(errno::EINVAL as isize);
    pub const EMFILE: isize = -(errno::EMFILE as isize);
    pub const EDEADLK: isize = -(errno::EDEADLK as isize);
    pub const ENOSYS: isize = -(errno::ENOSYS as isize);
    pub const ETIMEDOUT: isize = -(errno::ETIMEDOUT as isize);
}
