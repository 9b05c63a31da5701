//! The entry points of libgomp and libomp, and what each means to the race detector.
//!
//! GCC's code calls `GOMP_*`, and Clang's `__kmpc_*`. libomp has both sets.

/// The prefixes of all names that [`Function::named`] knows.
pub(crate) const PREFIXES: &[&[u8]] = &[b"GOMP_", b"__kmpc_", b"omp_"];

/// The calling convention of an entry point, and of the program's functions that the runtime calls back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abi {
    Gcc,
    Clang,
}

/// Something that threads hold or pass on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Object {
    /// The lock or named critical section that the argument with this index points to.
    Argument(usize),
    /// The critical section without a name.
    Critical,
    /// The lock under which GCC updates what has no atomic instruction.
    Atomic,
    /// The team's turn: `ordered`, `copyprivate` and reductions.
    Turn,
}

/// The meaning of an entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Function {
    /// Orders nothing, whatever the runtime does inside it.
    Other,
    /// An entry point of a newer runtime. It is treated like [`Self::Other`], and the report counts its calls.
    Unknown,
    Parallel(Abi),
    /// `__kmpc_fork_call_if`.
    ParallelIf,
    /// GCC's `teams` on the host.
    Teams,
    /// Starts the next of GCC's `teams` inside `target`. The thread runs them one after the other.
    NextTeam,
    /// Returns the number of the thread's next section, or 0.
    NextSection,
    /// GCC's `target`, which is a task on the host.
    Target,
    /// GCC's `target update`, `enter data` and `exit data`, which on the host are tasks without code.
    TargetData,
    /// GCC's `taskwait depend nowait`, which is such a task too.
    EmptyTask,
    /// The argument with this index is the size of later teams.
    SetThreads(usize),
    /// Returns true if the thread has another chunk that any thread could have got. `is_bool` is false for an `int`.
    NextChunk {
        is_bool: bool,
    },
    BeginSerialRegion,
    EndSerialRegion,
    Barrier,
    Lock(Object),
    /// Locks if it returns true.
    TryLock(Object),
    Unlock(Object),
    /// Clang's reductions, with or without a barrier at their end.
    BeginReduction {
        waits: bool,
    },
    EndReduction {
        waits: bool,
    },
    /// Clang's code allocates a task, fills it in, and then creates it.
    AllocateTask,
    Task(Abi),
    TaskWithDependences,
    Taskloop(Abi),
    BeginUndeferredTask,
    EndUndeferredTask,
    Taskwait,
    WaitForDependences(Abi),
    BeginGroup,
    EndGroup,
    FulfilEvent,
    /// Its result depends on the calling thread.
    OfThread,
    /// Returns memory that the runtime may have recycled. The argument with this index is its size.
    Allocate(usize),
    /// The same, where the size is the product of that argument and the next.
    AllocateArray(usize),
}

impl Function {
    /// The meaning of the runtime's function `name`, or `None` if it needs no hook.
    pub(crate) fn named(name: &str) -> Option<Self> {
        if let Some(name) = name.strip_prefix("GOMP_") {
            Self::of_gcc(name)
        } else if let Some(name) = name.strip_prefix("__kmpc_") {
            Self::of_clang(name)
        } else {
            // Fortran's names end in an underscore.
            Self::of_api(name.strip_prefix("omp_")?.trim_end_matches('_'))
        }
    }

    fn without_edges(name: &str) -> Self {
        /// Parts of the names of the entry points that order nothing.
        const KNOWN: &str = "loop_ sections_ single master masked scope dispatch_ doacross_ static_init cancel flush \
            push_ pop_ _num _lock alloc free yield taskred_ _reduction_ threadprivate_ offload error warning get_ set_ \
            in_parallel ok_to_fork _affinity completion_event";
        let is_known = matches!(name, "begin" | "end") || KNOWN.split(' ').any(|part| name.contains(part));
        if is_known { Self::Other } else { Self::Unknown }
    }

    fn of_api(name: &str) -> Option<Self> {
        Some(match name {
            "set_lock" | "set_nest_lock" => Self::Lock(Object::Argument(0)),
            "test_lock" | "test_nest_lock" => Self::TryLock(Object::Argument(0)),
            "unset_lock" | "unset_nest_lock" => Self::Unlock(Object::Argument(0)),
            "get_thread_num" => Self::OfThread,
            "fulfill_event" => Self::FulfilEvent,
            "alloc" => Self::Allocate(0),
            "aligned_alloc" | "realloc" => Self::Allocate(1),
            "calloc" => Self::AllocateArray(0),
            "aligned_calloc" => Self::AllocateArray(1),
            "set_num_threads" => Self::SetThreads(0),
            _ => return None,
        })
    }

    fn of_gcc(name: &str) -> Option<Self> {
        const BARRIERS: [&str; 7] = [
            "barrier",
            "barrier_cancel",
            "loop_end",
            "loop_end_cancel",
            "sections_end",
            "sections_end_cancel",
            "workshare_task_reduction_unregister",
        ];
        Some(match name {
            _ if BARRIERS.contains(&name) => Self::Barrier,
            "critical_start" => Self::Lock(Object::Critical),
            "critical_end" => Self::Unlock(Object::Critical),
            "critical_name_start" => Self::Lock(Object::Argument(0)),
            "critical_name_end" => Self::Unlock(Object::Argument(0)),
            "atomic_start" => Self::Lock(Object::Atomic),
            "atomic_end" => Self::Unlock(Object::Atomic),
            "ordered_start" | "doacross_wait" | "doacross_ull_wait" | "single_copy_start" => Self::Lock(Object::Turn),
            "ordered_end" | "doacross_post" | "doacross_ull_post" | "single_copy_end" => Self::Unlock(Object::Turn),
            "task" => Self::Task(Abi::Gcc),
            "taskloop" | "taskloop_ull" => Self::Taskloop(Abi::Gcc),
            "taskwait" => Self::Taskwait,
            "taskwait_depend" => Self::WaitForDependences(Abi::Gcc),
            "taskgroup_start" => Self::BeginGroup,
            "taskgroup_end" => Self::EndGroup,
            "task_reduction_remap" => Self::OfThread,
            "alloc" => Self::Allocate(1),
            "teams_reg" => Self::Teams,
            "teams4" => Self::NextTeam,
            "target_ext" => Self::Target,
            "target_update_ext" | "target_enter_exit_data" => Self::TargetData,
            "taskwait_depend_nowait" => Self::EmptyTask,
            "sections_start" | "sections2_start" | "sections_next" => Self::NextSection,
            _ if name.starts_with("loop_") && (name.contains("dynamic") || name.contains("guided")) => {
                Self::NextChunk { is_bool: true }
            }
            // These are called for each chunk of a loop, or call the program's code in the calling thread.
            _ if name.ends_with("_next") || name.starts_with("target") || name.starts_with("teams") => return None,
            // The pairs of `*_start` and `parallel_end` are those of GCC before 4.9.
            _ if name.starts_with("parallel") && !name.ends_with("_start") && name != "parallel_end" => {
                Self::Parallel(Abi::Gcc)
            }
            _ => Self::without_edges(name),
        })
    }

    fn of_clang(name: &str) -> Option<Self> {
        const FREQUENT: [&str; 3] = ["for_static", "atomic_", "global_thread_num"];
        Some(match name {
            "fork_call" | "fork_teams" => Self::Parallel(Abi::Clang),
            "serialized_parallel" => Self::BeginSerialRegion,
            "end_serialized_parallel" => Self::EndSerialRegion,
            "barrier" | "cancel_barrier" | "copyprivate" | "copyprivate_light" => Self::Barrier,
            "critical" | "critical_with_hint" | "set_lock" | "set_nest_lock" => Self::Lock(Object::Argument(2)),
            "test_lock" | "test_nest_lock" => Self::TryLock(Object::Argument(2)),
            "end_critical" | "unset_lock" | "unset_nest_lock" => Self::Unlock(Object::Argument(2)),
            "ordered" | "doacross_wait" => Self::Lock(Object::Turn),
            "end_ordered" | "doacross_post" => Self::Unlock(Object::Turn),
            "reduce" | "reduce_nowait" => Self::BeginReduction { waits: name == "reduce" },
            "end_reduce" | "end_reduce_nowait" => Self::EndReduction { waits: name == "end_reduce" },
            "omp_task_alloc" | "omp_target_task_alloc" => Self::AllocateTask,
            "omp_task" | "omp_task_parts" => Self::Task(Abi::Clang),
            "omp_task_with_deps" => Self::TaskWithDependences,
            "taskloop" | "taskloop_5" => Self::Taskloop(Abi::Clang),
            "omp_task_begin_if0" => Self::BeginUndeferredTask,
            "omp_task_complete_if0" => Self::EndUndeferredTask,
            "omp_taskwait" => Self::Taskwait,
            "omp_wait_deps" | "omp_taskwait_deps_51" => Self::WaitForDependences(Abi::Clang),
            "taskgroup" | "taskred_modifier_init" | "task_reduction_modifier_init" => Self::BeginGroup,
            "end_taskgroup" | "task_reduction_modifier_fini" => Self::EndGroup,
            "task_reduction_get_th_data" | "threadprivate" | "threadprivate_cached" => Self::OfThread,
            "alloc" => Self::Allocate(1),
            "aligned_alloc" | "realloc" => Self::Allocate(2),
            "calloc" => Self::AllocateArray(1),
            "fork_call_if" => Self::ParallelIf,
            "push_num_threads" => Self::SetThreads(2),
            _ if name.starts_with("dispatch_next") => Self::NextChunk { is_bool: false },
            _ if FREQUENT.iter().any(|part| name.contains(part)) => return None,
            _ => Self::without_edges(name),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Abi, Function, Object};

    #[test]
    fn families_of_names_have_their_meaning() {
        for (name, expected) in [
            ("GOMP_parallel_loop_nonmonotonic_dynamic", Some(Function::Parallel(Abi::Gcc))),
            ("GOMP_parallel_loop_static_start", Some(Function::Other)),
            ("GOMP_loop_static_next", None),
            ("GOMP_loop_dynamic_next", Some(Function::NextChunk { is_bool: true })),
            ("__kmpc_fork_call_if", Some(Function::ParallelIf)),
            ("GOMP_interop", Some(Function::Unknown)),
            ("__kmpc_dispatch_next_4u", Some(Function::NextChunk { is_bool: false })),
            ("__kmpc_dispatch_init_4u", Some(Function::Other)),
            ("omp_set_lock_", Some(Function::Lock(Object::Argument(0)))),
            ("omp_get_wtime", None),
            ("main", None),
        ] {
            assert_eq!(Function::named(name), expected, "{name}");
        }
    }
}
