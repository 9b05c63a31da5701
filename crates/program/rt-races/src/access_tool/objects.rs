//! The interceptors that use a synchronisation object. Each call counts as a read of the object's first byte.
//!
//! The read comes before the call's own edge. It therefore races with an unordered initialisation, destruction or free
//! of the object, which are writes, and with no other use.

use alloc::vec::Vec;
use relive_sys::image::exports::Exports;
use relive_sys::linux::signal::own_code;
use relive_sys::sync::lock::Lock;

/// The name prefixes of the interceptors, and the names that follow each. The object is their first argument.
const FAMILIES: &[(&str, &[&str])] = &[
    ("pthread_mutex_", &["lock", "trylock", "timedlock", "clocklock", "unlock"]),
    ("__pthread_mutex_", &["lock", "trylock", "unlock"]),
    ("pthread_cond_", &["wait", "timedwait", "clockwait", "signal", "broadcast"]),
    ("pthread_rwlock_", &["rdlock", "tryrdlock", "timedrdlock", "clockrdlock", "unlock"]),
    ("pthread_rwlock_", &["wrlock", "trywrlock", "timedwrlock", "clockwrlock"]),
    ("pthread_spin_", &["lock", "trylock", "unlock"]),
    ("pthread_barrier_", &["wait"]),
    ("sem_", &["wait", "trywait", "timedwait", "clockwait", "post"]),
    ("mtx_", &["lock", "trylock", "timedlock", "unlock"]),
    ("cnd_", &["wait", "timedwait", "signal", "broadcast"]),
];

/// The interceptors' addresses, sorted.
static ENTRIES: Lock<Vec<u64>> = Lock::new(Vec::new());

/// Looks the interceptors up, once, before anything is translated.
pub(super) fn look_up() {
    // SAFETY: relive's own code begins with the ELF header of its library, which is never unloaded.
    let own = unsafe { Exports::at(own_code().start) };
    let names = FAMILIES.iter().flat_map(|(prefix, names)| names.iter().map(move |name| [*prefix, name].concat()));
    let mut entries: Vec<u64> = names.filter_map(|name| own.find(name.as_bytes())).map(|at| at as u64).collect();
    entries.sort_unstable();
    *ENTRIES.lock() = entries;
}

/// True if one of the interceptors starts at `ip`.
pub(crate) fn uses_object(ip: u64) -> bool {
    ENTRIES.lock().binary_search(&ip).is_ok()
}
