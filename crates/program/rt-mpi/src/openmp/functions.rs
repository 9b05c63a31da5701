//! The entry points of libgomp and libomp that an order trace needs. gcc's code calls `GOMP_*`, and clang's `__kmpc_*`.

/// What a function does, as far as the order of threads goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Function {
    /// Runs a parallel region.
    Parallel(Fork),
    /// The body of a region: `body(data)`.
    GccBody,
    /// The body of a region: `body(&global_id, &team_id, shared...)`.
    ClangBody,
    Lock(Lock),
    /// Takes the lock if it returns true.
    TestLock(Lock),
    /// Only the event log needs this.
    Unlock(Lock),
    /// Begins a loop or `sections`, and may hand out the first part.
    BeginLoop,
    /// Hands out the next part.
    Next,
    /// Waits for the thread's turn in an ordered loop, and then hands out the next part.
    NextOrdered,
    /// Returns true in the first thread that calls it.
    Single,
    /// Returns in the first thread that calls it, and makes the others wait for that one.
    SingleCopy,
    /// May wait for other threads, but has the same effect in any order.
    Wait,
    /// Creates tasks.
    Task,
    /// Cancels a construct if it returns true.
    Cancel,
    /// Starts threads that relive does not order. The text names the construct.
    Unordered(&'static str),
}

/// Which lock a function uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lock {
    /// The one that the argument with this index points to.
    Plain(usize),
    /// The same, for a lock that admits its owner again.
    Nestable(usize),
    /// That of gcc's critical section without a name.
    Critical,
    /// That of the updates that have no atomic instruction.
    Atomic,
}

/// The arguments of a function that runs a parallel region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fork {
    /// `(body, data, ...)`
    Gcc,
    /// The same, and the runtime reads the first word of the data.
    GccReductions,
    /// `(place, count, body, shared...)`
    Clang,
    /// `(place, count, body, condition, shared)`
    ClangIf,
}

impl Function {
    /// The meaning of the runtime's function `name`; `None` if it needs no wrapper.
    pub(super) fn named(name: &str) -> Option<Self> {
        if let Some(name) = name.strip_prefix("GOMP_") {
            return Self::of_gcc(name);
        }
        if let Some(name) = name.strip_prefix("__kmpc_") {
            return Self::of_clang(name);
        }
        // Fortran's names end in an underscore.
        Self::of_lock(name.strip_prefix("omp_")?.trim_end_matches('_'), 0)
    }

    /// The functions of the lock whose address is argument `at`.
    fn of_lock(name: &str, at: usize) -> Option<Self> {
        let (verb, lock) = match name.split_once('_')? {
            (verb, "lock") => (verb, Lock::Plain(at)),
            (verb, "nest_lock") => (verb, Lock::Nestable(at)),
            _ => return None,
        };
        match verb {
            "set" => Some(Self::Lock(lock)),
            "test" => Some(Self::TestLock(lock)),
            "unset" => Some(Self::Unlock(lock)),
            _ => None,
        }
    }

    fn of_gcc(name: &str) -> Option<Self> {
        let shares_work = name.starts_with("loop_") || name.starts_with("sections");
        Some(match name.trim_end_matches("_cancel") {
            "atomic_start" => Self::Lock(Lock::Atomic),
            "atomic_end" => Self::Unlock(Lock::Atomic),
            "critical_start" => Self::Lock(Lock::Critical),
            "critical_end" => Self::Unlock(Lock::Critical),
            "critical_name_start" => Self::Lock(Lock::Plain(0)),
            "critical_name_end" => Self::Unlock(Lock::Plain(0)),
            "single_start" => Self::Single,
            "single_copy_start" => Self::SingleCopy,
            "task" | "taskloop" | "taskloop_ull" => Self::Task,
            "cancel" => Self::Cancel,
            "barrier"
            | "loop_end"
            | "sections_end"
            | "single_copy_end"
            | "ordered_start"
            | "doacross_wait"
            | "doacross_ull_wait"
            | "taskwait"
            | "taskwait_depend"
            | "taskyield"
            | "taskgroup_end"
            | "workshare_task_reduction_unregister"
            | "scope_start" => Self::Wait,
            "parallel_end" => Self::Unordered("parallel regions of gcc before 4.9"),
            "parallel_reductions" => Self::Parallel(Fork::GccReductions),
            _ if name.starts_with("parallel") && !name.ends_with("_start") => Self::Parallel(Fork::Gcc),
            _ if shares_work && name.ends_with("_start") => Self::BeginLoop,
            _ if shares_work && name.ends_with("_next") && name.contains("ordered") => Self::NextOrdered,
            _ if shares_work && name.ends_with("_next") => Self::Next,
            _ => return None,
        })
    }

    fn of_clang(name: &str) -> Option<Self> {
        Some(match name {
            "fork_call" => Self::Parallel(Fork::Clang),
            "fork_call_if" => Self::Parallel(Fork::ClangIf),
            "fork_teams" => Self::Unordered("teams"),
            "atomic_start" => Self::Lock(Lock::Atomic),
            "atomic_end" => Self::Unlock(Lock::Atomic),
            "critical" | "critical_with_hint" => Self::Lock(Lock::Plain(2)),
            "end_critical" => Self::Unlock(Lock::Plain(2)),
            "single" => Self::Single,
            "sections_init" => Self::BeginLoop,
            "next_section" => Self::Next,
            "omp_task" | "omp_task_with_deps" | "taskloop" | "taskloop_5" => Self::Task,
            "cancel" => Self::Cancel,
            "copyprivate"
            | "copyprivate_light"
            | "ordered"
            | "doacross_init"
            | "doacross_wait"
            | "reduce"
            | "reduce_nowait"
            | "end_reduce"
            | "omp_taskwait"
            | "omp_taskyield"
            | "omp_wait_deps"
            | "omp_taskwait_deps_51"
            | "end_taskgroup"
            | "task_reduction_modifier_fini" => Self::Wait,
            _ if name.contains("barrier") || name.starts_with("dispatch_fini") => Self::Wait,
            _ if name.starts_with("dispatch_init") => Self::BeginLoop,
            _ if name.starts_with("dispatch_next") => Self::Next,
            _ => return Self::of_lock(name, 2),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Fork, Function, Lock};

    #[test]
    fn families_of_names_have_their_meaning() {
        for (name, expected) in [
            ("GOMP_parallel_loop_nonmonotonic_guided", Some(Function::Parallel(Fork::Gcc))),
            ("GOMP_parallel_loop_static_start", None),
            ("GOMP_loop_ull_ordered_runtime_next", Some(Function::NextOrdered)),
            ("GOMP_sections2_start", Some(Function::BeginLoop)),
            ("GOMP_loop_end_cancel", Some(Function::Wait)),
            ("GOMP_loop_end_nowait", None),
            ("GOMP_cancel", Some(Function::Cancel)),
            ("__kmpc_dispatch_init_8u", Some(Function::BeginLoop)),
            ("omp_test_nest_lock_", Some(Function::TestLock(Lock::Nestable(0)))),
            ("omp_init_lock", None),
        ] {
            assert_eq!(Function::named(name), expected, "{name}");
        }
    }
}
