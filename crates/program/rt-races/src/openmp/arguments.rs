//! Decodes the arguments of the OpenMP runtimes' entry points.
//!
//! The layouts are those of `libgomp/task.c` in GCC and `runtime/src/kmp.h` in LLVM, which are part of the compilers'
//! binary interfaces.

use super::functions::Abi;
use crate::hooks::{Call, word_at};
use alloc::vec::Vec;
use relive_happens_before::openmp::{Dependence, NewTask, RegionKey};

/// A longer list of dependences is cut off, so that a wild count does not stall the analysis.
const DEPENDENCES_MAX: u64 = 1 << 20;
/// The task flags of GCC. Clang's flag for a final task has the same value.
const FINAL: u64 = 1 << 1;
const DEPEND: u64 = 1 << 3;
const IF: u64 = 1 << 10;
const NO_GROUP: u64 = 1 << 11;
/// A flag of GCC's `target` constructs.
const NO_WAIT: u64 = 1;

/// The region that a call forks.
pub(super) fn region(abi: Abi, call: &Call) -> RegionKey {
    match (abi, call.arguments) {
        (Abi::Gcc, [function, data, ..]) => [function, data],
        // Clang passes the shared variables one by one.
        (Abi::Clang, [_, count, function, first, ..]) => [function, if count as u32 == 0 { 0 } else { first }],
    }
}

/// `GOMP_task(fn, data, cpyfn, size, align, if_clause, flags, depend, ...)`.
pub(super) fn gcc_task(call: &Call) -> NewTask {
    let flags = call.on_stack(0);
    NewTask {
        routine: call.arguments[0],
        is_undeferred: call.arguments[5] as u8 == 0,
        is_final: flags & FINAL != 0,
        dependences: if flags & DEPEND == 0 { Vec::new() } else { gcc_dependences(call.on_stack(1)) },
    }
}

/// `GOMP_target_ext(device, fn, count, addresses, sizes, kinds, flags, depend, ...)`.
pub(super) fn gcc_target(call: &Call) -> NewTask {
    let dependences = if call.on_stack(1) == 0 { Vec::new() } else { gcc_dependences(call.on_stack(1)) };
    NewTask { routine: call.arguments[1], is_undeferred: call.on_stack(0) & NO_WAIT == 0, is_final: false, dependences }
}

/// `GOMP_target_update_ext(device, count, addresses, sizes, kinds, flags, depend)` and `GOMP_target_enter_exit_data`.
pub(super) fn gcc_target_data(call: &Call) -> NewTask {
    let dependences = if call.on_stack(0) == 0 { Vec::new() } else { gcc_dependences(call.on_stack(0)) };
    NewTask { is_undeferred: call.arguments[5] & NO_WAIT == 0, dependences, ..NewTask::default() }
}

/// `GOMP_taskloop(fn, data, cpyfn, size, align, flags, ...)`.
pub(super) fn gcc_taskloop(call: &Call) -> NewTask {
    let [routine, .., flags] = call.arguments;
    NewTask { routine, is_undeferred: flags & IF == 0, is_final: flags & FINAL != 0, dependences: Vec::new() }
}

/// True if a call of `GOMP_taskloop` waits for its tasks.
pub(super) fn gcc_taskloop_has_group(call: &Call) -> bool {
    call.arguments[5] & NO_GROUP == 0
}

/// `__kmpc_omp_task(location, thread, task, ...)` and its relatives.
pub(super) fn clang_task(call: &Call, is_final: bool) -> NewTask {
    NewTask { routine: word_at(call.arguments[2].wrapping_add(8)), is_final, ..NewTask::default() }
}

/// True if a call of `__kmpc_omp_task_alloc(location, thread, flags, ...)` allocates a final task.
pub(super) fn allocates_final_task(call: &Call) -> bool {
    call.arguments[2] & FINAL != 0
}

/// Reads GCC's array of dependences: counts, and then the addresses, those that are written first.
pub(super) fn gcc_dependences(array: u64) -> Vec<Dependence> {
    const IN: u64 = 1;
    let word = |index: u64| word_at(array.wrapping_add(8 * index));
    // The newer form begins with 0, and may end with pointers to `depobj` objects.
    let (first, count, written, direct) = match word(0) {
        0 => (5, word(1), word(2).wrapping_add(word(3)), word(2).wrapping_add(word(3)).wrapping_add(word(4))),
        count => (2, count, word(1), count),
    };
    let item = |index| match word(first + index) {
        address if index < direct => Dependence { address, writes: index < written },
        object => Dependence { address: word_at(object), writes: word_at(object.wrapping_add(8)) != IN },
    };
    (0..count.min(DEPENDENCES_MAX)).map(item).collect()
}

/// Reads an array of Clang's `kmp_depend_info`: an address, a length and a byte of flags.
pub(super) fn clang_dependences(count: u64, array: u64) -> Vec<Dependence> {
    const IN: u8 = 1;
    const ALL_MEMORY: u8 = 0x80;
    let item = |index: u64| {
        let at = array.wrapping_add(24 * index);
        let flags = word_at(at.wrapping_add(16)) as u8;
        let address = if flags == ALL_MEMORY { Dependence::ALL_MEMORY } else { word_at(at) };
        Dependence { address, writes: flags != IN }
    };
    (0..u64::from(count as u32).min(DEPENDENCES_MAX)).map(item).collect()
}

#[cfg(test)]
mod tests {
    use super::{clang_dependences, gcc_dependences};

    fn items(found: &[relive_happens_before::openmp::Dependence]) -> Vec<(u64, bool)> {
        found.iter().map(|item| (item.address, item.writes)).collect()
    }

    #[test]
    fn all_forms_of_dependences_are_read() {
        let old = [3u64, 1, 10, 20, 30];
        assert_eq!(items(&gcc_dependences(old.as_ptr() as u64)), [(10, true), (20, false), (30, false)]);
        let objects = [[40u64, 1], [50, 3]];
        let new = [0, 5, 1, 1, 1, 10, 20, 30, objects[0].as_ptr() as u64, objects[1].as_ptr() as u64];
        let expected = [(10, true), (20, true), (30, false), (40, false), (50, true)];
        assert_eq!(items(&gcc_dependences(new.as_ptr() as u64)), expected);
        let clang = [10u64, 4, 0x7701, 20, 4, 3, 30, 0, 0x80];
        assert_eq!(items(&clang_dependences(3, clang.as_ptr() as u64)), [(10, false), (20, true), (0, true)]);
    }
}
