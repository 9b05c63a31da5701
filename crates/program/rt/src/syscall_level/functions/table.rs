//! The functions that are observed, by name.

use super::hand_overs::HandOver;
use crate::gate::allocators;
use relive_order::Kind;

/// The prefixes of the names that [`Function::named`] knows, besides those of allocators.
pub(super) const PREFIXES: &[&[u8]] =
    &[b"pthread_", b"sem_", b"mtx_", b"cnd_", b"thrd_join", b"flockfile", b"ftrylockfile", b"funlockfile"];

/// How long a function waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    Forever,
    /// It is a try.
    None,
    /// Until the `struct timespec` in the argument with this index.
    Until(usize),
}

/// What a function does with the object in its first argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Function {
    /// Acquires it with an event of this kind, if it returns 0.
    Acquire(Kind, Patience),
    /// Releases it with an event of this kind.
    Release(Kind),
    /// Waits on the condition variable, with the mutex in the second argument.
    ConditionWait(Patience),
    BarrierWait,
    Join(Patience),
    InitialiseMutex,
    DestroyMutex,
    HandOver(HandOver),
    Allocator(allocators::Function),
}

impl Function {
    pub(super) fn named(name: &str) -> Option<Self> {
        use Patience::{Forever, Until};
        let (family, verb) = name.strip_prefix("pthread_").unwrap_or(name).split_once('_').unwrap_or(("", name));
        // Such as `trylock`, `timedwait` and `clockrdlock`. A clock precedes the deadline.
        let prefixes = [("try", Patience::None), ("timed", Until(1)), ("clock", Until(2)), ("", Forever)];
        let (verb, patience) = prefixes.into_iter().find_map(|(prefix, it)| Some((verb.strip_prefix(prefix)?, it)))?;
        Some(match (family, verb, patience) {
            ("mutex" | "mtx", "lock", _) => Self::Acquire(Kind::Lock, patience),
            ("mutex" | "mtx", "unlock", _) => Self::Release(Kind::Unlock),
            ("mutex" | "mtx", "init", _) => Self::InitialiseMutex,
            ("mutex" | "mtx", "destroy", _) => Self::DestroyMutex,
            ("rwlock", "rdlock", _) => Self::Acquire(Kind::ReadLock, patience),
            ("rwlock", "wrlock", _) => Self::Acquire(Kind::WriteLock, patience),
            ("rwlock", "unlock", _) => Self::Release(Kind::RwUnlock),
            ("spin", "lock", _) => Self::Acquire(Kind::SpinLock, patience),
            ("spin", "unlock", _) => Self::Release(Kind::SpinUnlock),
            ("sem", "wait", _) => Self::Acquire(Kind::SemWait, patience),
            ("sem", "post", _) => Self::Release(Kind::Post),
            ("cond" | "cnd", "wait", Until(index)) => Self::ConditionWait(Until(index + 1)),
            ("cond" | "cnd", "wait", _) => Self::ConditionWait(patience),
            ("cond" | "cnd", "signal", _) => Self::Release(Kind::Signal),
            ("cond" | "cnd", "broadcast", _) => Self::Release(Kind::Broadcast),
            ("barrier", "wait", _) => Self::BarrierWait,
            ("" | "thrd", _, _) if name.ends_with("_join") => Self::Join(Forever),
            ("tryjoin", "np", _) => Self::Join(Patience::None),
            ("timedjoin", "np", _) => Self::Join(Until(2)),
            ("clockjoin", "np", _) => Self::Join(Until(3)),
            ("", "flockfile", _) => Self::Acquire(Kind::StreamLock, Forever),
            ("", "ftrylockfile", _) => Self::Acquire(Kind::StreamLock, Patience::None),
            ("", "funlockfile", _) => Self::Release(Kind::StreamUnlock),
            _ => return None,
        })
    }

    pub(super) fn synchronises(self) -> bool {
        !matches!(self, Self::InitialiseMutex | Self::DestroyMutex | Self::Allocator(_) | Self::HandOver(_))
    }
}

#[cfg(test)]
mod tests {
    use super::{Function, Kind, Patience};

    #[test]
    fn a_name_gives_the_kind_and_the_place_of_the_deadline() {
        for (name, function) in [
            ("pthread_mutex_trylock", Some(Function::Acquire(Kind::Lock, Patience::None))),
            ("pthread_rwlock_clockwrlock", Some(Function::Acquire(Kind::WriteLock, Patience::Until(2)))),
            ("cnd_timedwait", Some(Function::ConditionWait(Patience::Until(2)))),
            ("pthread_cond_clockwait", Some(Function::ConditionWait(Patience::Until(3)))),
            ("pthread_join", Some(Function::Join(Patience::Forever))),
            ("pthread_mutexattr_init", None),
            ("sem_unlink", None),
        ] {
            assert_eq!(Function::named(name), function, "{name}");
        }
    }
}
