//! The operations that a record can describe, and what its fields mean for each.

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// An operation. Unless its description says otherwise, `object` is the address of a synchronisation object,
        /// and `key` identifies that object among processes or is 0 if it is private.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum Op { $($(#[$doc])* $name,)* }

        impl Op {
            /// Every operation, by ascending code.
            pub const ALL: &'static [Op] = &[$(Op::$name,)*];
        }
    };
}

operations! {
    /// The thread has started. At the library level the payload is its name, `object` the id of its process's tape, and
    /// `key` its `pthread_t`, which is also the `key` of a join there.
    Start,
    /// The thread has left its start routine.
    Finish,
    /// The thread ends its process, or replaces the process image.
    Exit,
    /// The thread has crashed with the signal `detail`.
    Crash,
    /// The thread creates the thread, process or image whose first thread has the index `object`.
    Create,
    /// A join of the thread with the index `object`. `detail` has [`flag`]s.
    Join,
    /// A mutex is locked. `detail` has [`flag`]s, as for the following four.
    Lock,
    /// A spin lock is locked.
    SpinLock,
    /// A stdio stream is locked.
    StreamLock,
    /// A reader-writer lock is locked for reading.
    ReadLock,
    /// A reader-writer lock is locked for writing.
    WriteLock,
    /// Any of these is unlocked.
    Unlock,
    /// A wait on a condition variable. `detail` has [`flag`]s.
    ConditionWait,
    /// `pthread_cond_signal`.
    Signal,
    /// `pthread_cond_broadcast`.
    Broadcast,
    /// A wait on a futex word. `detail` has [`flag`]s.
    FutexWait,
    /// A wake-up of `detail` waiters of a futex word.
    FutexWake,
    /// A wait on a semaphore. `detail` has [`flag`]s and the semaphore's value at the time of the record.
    SemaphoreWait,
    /// A post. `detail` has the value before it.
    Post,
    /// An arrival at a barrier for `detail` threads.
    Arrive,
    /// A departure from a barrier.
    Depart,
    /// The system call `object`. `key` is its first argument, and `detail` its result. `pipe` and `socketpair` have
    /// their two descriptors in `key`. `setitimer` and `timer_settime` have the result 1 if they have armed their timer.
    Syscall,
    /// Like [`Op::Syscall`], in a `vfork` child that runs on the thread's state.
    ChildSyscall,
    /// The system call `object` slept for `detail` nanoseconds in the recording.
    Sleep,
    /// The thread has slept in the kernel for `detail` ticks, in a system call that the runtime does not see.
    Blocked,
    /// A call of the MPI function with the id `object`. At its end, `detail` has its ticks without those for which the
    /// thread was preempted. The following six describe its parts.
    MpiCall,
    /// A send on the communicator `object` with the request `key`. `detail` has the peer in its high half and the tag.
    MpiSend,
    /// Like [`Op::MpiSend`], for a receive or a probe.
    MpiReceive,
    /// A collective operation on the communicator `object` with the request `key`. `detail` is its root plus one, or 0.
    MpiCollective,
    /// The persistent request `key` is started.
    MpiStart,
    /// The call may complete the request `key`. `detail` is 1 for `MPI_REQUEST_NULL`.
    MpiAwait,
    /// The call has completed its awaited request number `detail`.
    MpiComplete,
    /// The communicator `object` is new. The payload has the world rank of each member as a 32-bit word. Without a
    /// payload it has the members of the communicator `key`, or is `MPI_COMM_WORLD` if `key` is 0. If no
    /// communicator has that handle, its members are unknown.
    MpiCommunicator,
    /// The payload defines the call site `site`: eight registers, and the stack above them, as 64-bit words.
    /// `object` is the return address of the intercepted call, or 0.
    Site,
    /// The file whose path is the payload has code at `object..key`, from the file offset `detail` on.
    Module,
    /// The program names the thread with the index `object`. The payload is the name.
    Name,
    /// An event of an RPC processor. `detail` is a `relive_interface::RpcEvent`, and the payload has its texts.
    Rpc,
    /// The thread reads `key` bytes at `object`, of which `detail` has the first eight. Only a replay that inspects
    /// context switches has this operation and the following three.
    Read,
    /// The thread writes `key` bytes at `object`, and perhaps reads them first.
    Write,
    /// The thread frees the block of `key` bytes at `object`.
    Free,
    /// An inspected switch. `detail` is 1 if it is at an instruction of the thread, and 0 if the thread runs after it.
    Switch,
    /// The payload is the next argument of the program that the thread has started.
    Argument,
    /// A part of an MPI call that opens, flushes or closes an epoch of the window `object`. `key` is the target of a
    /// lock plus one, or 0. `detail` is 1 if the call asks for an exclusive lock.
    MpiEpoch,
    /// The process has initialised MPI below `MPI_THREAD_MULTIPLE`, so its threads may only take turns to call it.
    MpiSerialized,
    /// The MPI call has begun with the step `object`. If `key` is not 0, it has ended with that step.
    MpiSteps,
    /// The payload has the [`crate::regions`] of the MPI call that has begun with the step `object`.
    MpiRegions,
    /// Like [`Op::Site`], but the payload has the return addresses of the stack, innermost first.
    Backtrace,
    /// The next part of the MPI call has `object` elements. Each has `key` bytes, if that is not 0.
    MpiSize,
    /// A one-time initialisation. A request waits for its end. Otherwise the value in `detail` is 1 if the thread begins to
    /// run it, and 0 if the thread has left it or its wait.
    Once,
    /// The program has installed a handler of the signal `object`.
    Handler,
    /// The process has several threads, and the log lacks their locks.
    HiddenLocks,
}

/// The bits in the `detail` of an operation that may wait.
pub mod flag {
    /// The operation does not wait for ever: it is a try, or has a timeout.
    pub const MAY_FAIL: u64 = 1;
    /// The holder of the lock may lock it again without blocking.
    pub const REENTRANT: u64 = 2;
    /// The mutex has never been locked, so an earlier mutex at this address was another one.
    pub const FRESH: u64 = 4;
    /// The wait ended without a wake-up. The value is its timeout in nanoseconds, or 0.
    pub const NOT_WOKEN: u64 = 8;
    /// The mutex passes to a waiter when its holder ends.
    pub const ROBUST: u64 = 16;
    /// The futex wait has `FUTEX_PRIVATE_FLAG`, so no other process can end it.
    pub const PRIVATE: u64 = 32;
    /// The lock is a shared object of the library level.
    pub const SHARED_OBJECT: u64 = 64;
    /// The position of the value above the flags.
    pub const VALUE_SHIFT: u32 = 7;
}
