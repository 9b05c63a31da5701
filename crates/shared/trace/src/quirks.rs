//! What old trace formats do differently. A replay must behave like the runtime that made the recording.
//!
//! The bytes that interceptors and patched code leave on the program's stack belong to the format too, because the
//! program may read them as uninitialised memory. So a change of those bytes also needs a quirk.

macro_rules! quirks {
    ($($(#[$doc:meta])* $name:ident before $format:literal,)*) => {
        /// The quirks of one format. Each field says what an old format does, and is false for the current one.
        #[derive(Clone, Copy, Debug)]
        pub struct Quirks {
            $($(#[$doc])* pub $name: bool,)*
        }

        impl Quirks {
            /// The quirks of `format`. Reading one field of the result compiles to one comparison.
            #[inline(always)]
            pub const fn of(format: u32) -> Self {
                Self { $($name: format < $format,)* }
            }
        }

        const _: () = { $(assert!(!Quirks::of(crate::layout::FORMAT_VERSION).$name);)* };
    };
}

quirks! {
    /// The program cannot block, ignore or handle the signals that the runtime reserves. A signal that a thread causes
    /// may be handled after the call returns, and `SA_RESETHAND` resets the whole action.
    drops_reserved_signals before 16,
    /// A data file does not name the signal that ended its process.
    lacks_fatal_signal before 16,
    /// A `vfork` child runs as a `fork` child, with its own memory and stream.
    vfork_is_fork before 16,
    /// The manifest does not name the processes that outlived the first one.
    lacks_cut_off before 16,
    /// The runtime knows only the functions and layouts of glibc 2.36.
    assumes_glibc_2_36 before 16,
    /// The program can see the vDSO's `getrandom`.
    shows_vdso_getrandom before 16,
    /// A data file does not have the registers of a fault.
    lacks_crash_state before 17,
    /// A thread of `pthread_create` starts with its creator's callee-saved registers.
    inherits_registers before 17,
    /// Every program uses relive's allocator, not glibc's.
    uses_own_heap before 17,
    /// Only binaries that changed during the recording are saved, and an image's working directory is not listed.
    saves_only_changed_files before 17,
    /// Check hashes do not cover the call sites of `pthread_mutex_lock`.
    lacks_call_sites before 17,
    /// A `clone` with no flag but `SIGCHLD` is refused, not recorded as a fork.
    refuses_forking_clone before 17,
    /// `pthread_getcpuclockid` is no event.
    lacks_cpu_clock_events before 17,
    /// `AddressSanitizer` checks for leaks, its code at the start of a thread is not recorded, and the runtime makes
    /// lookups in its calls.
    ignores_sanitizers before 17,
    /// The results of futex calls that libc never makes are not recorded.
    lacks_rare_futex_results before 17,
    /// What an MPI rank sends and prints is not checked. Other checksums cover the padding of `long double`.
    lacks_sent_data_checks before 17,
    /// MPI ranks do not order OpenMP, log `rdtsc`, store windows or initialise hwloc before MPI.
    lacks_hybrid_ranks before 17,
    /// The syscall level has no vDSO, hands over no PI futexes, walks no robust lists at `execve`, and departs from the
    /// kernel in `clone`, `seccomp` and signal frames.
    simplifies_kernel_rules before 18,
    /// MPI ranks do not order `omp atomic write`, nor the atomic constructs of every library.
    orders_fewer_openmp_atomics before 18,
    /// A mapped file is stored with its holes, and not rounded up to whole pages.
    stores_mappings_in_one_piece before 18,
    /// The main stack has no room for a raised limit.
    has_fixed_stack before 18,
    /// `aio_cancel` does not even cancel requests that have not begun.
    never_cancels_aio before 18,
    /// `lsl` and the state components in use of `xgetbv` are not recorded, and no processor feature is hidden.
    lacks_processor_state before 18,
    /// The words that the runtime keeps in thread-local storage and in a used mutex may be zero.
    has_unmarked_words before 18,
    /// MPI ranks do not check the buffers of a request that is complete at once when they create it.
    skips_complete_requests before 18,
    /// The hashes of a rank's output leave out the blanks between fields.
    ignores_output_blanks before 18,
    /// Writes have no checksums if variables are redacted.
    lacks_redacted_checksums before 18,
    /// The program's `futex` calls inside `pthread_create` are anchors only if a library wraps that function.
    skips_waits_in_creation before 18,
    /// The atomics level lets one thread at a time read a cache line, and does not patch every listed access.
    has_exclusive_atomics before 18,
    /// The dependencies of calls on one of glibc's arenas, and of condition variables, are not stored.
    lacks_exact_dependencies before 18,
    /// The syscall level has no marks or snapshots, and long files are not compressed.
    lacks_marks before 18,
    /// A self-contained rank does not store its processors, its communicators' members, or where buffers lie.
    lacks_mpi_buffers before 18,
    /// `_Unwind_Backtrace` makes no anchors for the frames that it shows, nor at its end.
    lacks_unwinder_anchors before 18,
    /// The return of a call that sends or unblocks signals does not count as a call.
    has_uncounted_returns before 18,
    /// A ring has no checksums of its snapshots.
    lacks_ring_checksums before 19,
    /// A failed `madvise` is repeated on its whole range, because the trace does not say how far it got.
    repeats_whole_advice before 19,
    /// The runtime does not notice a handler that leaves the alternate stack without a return or a `longjmp`.
    misses_abandoned_handlers before 19,
    /// A `membarrier` for other processes does not end the caller's run.
    runs_past_global_barriers before 19,
    /// An ordered instruction leaves all general registers on the program's stack.
    pushes_all_registers before 19,
    /// The dependencies of the locks of stdio's streams are not stored.
    lacks_stream_dependencies before 19,
    /// Patches may overlap, and size limits leave instructions as traps, such as each `rdtsc` in over 16 MiB of code.
    has_old_patch_rules before 20,
    /// The program of a self-contained rank sees all modules of the MPI library, and may share its plug-ins.
    shows_mpi_modules before 20,
    /// `syslog` loads the time zone first, and then runs beside other threads' calls that use the time zone.
    runs_syslog_beside_time_zone before 20,
    /// The error of a lookup that has failed may stay in the program's heap. That depends on the compiler of the runtime.
    may_keep_failed_lookup before 20,
    /// Only the syscall level applies seccomp filters, and only until `execve`. It accepts some that the kernel rejects.
    loses_seccomp_filters before 21,
    /// The vDSO of the syscall level has no section headers.
    has_vdso_without_sections before 21,
    /// A rank that stores all its messages comes under the scheduler before `MPI_Init`, or never.
    schedules_before_mpi_init before 21,
    /// `exit` flushes the streams without events, even while other threads use them.
    leaves_last_flush_to_libc before 21,
    /// The callback of a `SIGEV_THREAD` timer, and a thread that makes an asynchronous request, start with no signal blocked.
    unblocks_helper_threads before 21,
    /// `system` is no cancellation point, and concurrent calls each save and restore the signal actions.
    simplifies_system before 21,
    /// The streams of `popen` are opened and closed without events. It ignores unknown letters, and `pclose` a failed flush.
    simplifies_popen before 21,
    /// `signal` restarts system calls even after `siginterrupt`.
    ignores_siginterrupt before 21,
    /// An asynchronous request may have any priority.
    ignores_aio_priority before 21,
    /// The Fortran bindings of MPI reach the library's attributes without a record.
    misses_fortran_attributes before 21,
    /// An MPI rank has relive's own heap in place of glibc's.
    gives_ranks_own_heap before 21,
    /// At the serial level, the frames of a signal's first arrival stay on the stack of the recording.
    keeps_frames_of_deferred_signals before 21,
    /// One-sided calls and non-blocking file accesses have no description of their buffers.
    describes_fewer_buffers before 21,
    /// A call of an internal function of the MPI library that the table lacks is not refused.
    enters_mpi_library before 21,
    /// The MPI library allocates from an allocator that replaces glibc's.
    lends_allocator_to_mpi before 21,
    /// The stack of a rank's destructors depends on the number of the MPI library's plug-ins.
    moves_stack_of_destructors before 21,
    /// A host lookup excludes the others also while it waits for a name server.
    holds_hosts_in_waits before 21,
    /// `perror` locks its stream before libc locks the list of streams.
    locks_stderr_before_list before 21,
    /// `dlmopen` fails for each namespace but the first.
    refuses_namespaces before 21,
    /// `dl_iterate_phdr` is not ordered with `dlopen` and `dlclose`.
    walks_modules_beside_loader before 21,
}
