//! The changes to a core file's memory that take relive out of its stacks and of its list of libraries, and
//! that point this list at the recorded builds.

use super::copies;
use relive_checkpoints::core_file::{Patch, SPARE_ADDRESS};
use relive_checkpoints::halt::Halt;
use relive_checkpoints::link_map;
use relive_checkpoints::threads::{PRESERVED, Thread};
use relive_debuginfo::locate::{CallerFrame, Unwinder};
use relive_debuginfo::stacks::StackSnapshot;

const PATH_MAX: usize = 4096;
const STACK_WORDS: usize = 1 << 15;
/// A thread begins with this many frames of libc, `clone` and `start_thread`.
const STARTING_FRAMES: usize = 2;

fn callers(halt: &Halt, unwinder: &Unwinder, thread: &Thread) -> Vec<CallerFrame> {
    let registers = PRESERVED.map(|index| thread.context[index]);
    unwinder.callers(&StackSnapshot { registers, words: halt.memory.words_up_to(registers[1], STACK_WORDS) })
}

/// Moves the frames that have started a thread down over those of the runtime, and removes those from `frames`. Nothing
/// refers to their variables.
fn without_start(halt: &Halt, frames: &mut Vec<CallerFrame>) -> Option<Patch> {
    let outer = frames.len().checked_sub(STARTING_FRAMES)?;
    let own = frames[..outer].iter().rev().take_while(|frame| halt.runtime.contains(&frame.address)).count();
    let removed = frames.drain(outer - own..outer).next()?;
    // A frame's stack pointer is just above its return address.
    let from = frames[outer - own].stack - 8;
    let mut bytes = vec![0; frames.last()?.stack.checked_sub(from)? as usize];
    halt.memory.read(from, &mut bytes);
    Some(Patch { address: removed.stack - 8, bytes })
}

/// The runtime stays in the list only if a debugger needs its tables to get past a frame, as below a signal handler.
fn without_libraries(halt: &Halt, keeps_runtime: bool) -> Vec<Patch> {
    let is_mapped = |address: u64| halt.mappings.iter().any(|mapping| mapping.range.contains(&address));
    let mut kept = link_map::entries(&halt.memory, &halt.auxv);
    kept.retain(|it| {
        is_mapped(it.address) && is_mapped(it.dynamic) && (keeps_runtime || it.bias != halt.runtime.start)
    });
    let address = |index: Option<usize>| index.and_then(|index| kept.get(index)).map_or(0, |entry| entry.address);
    let links = |(index, entry): (usize, &link_map::Entry)| Patch {
        address: entry.address + link_map::NEXT_AND_PREVIOUS,
        bytes: [address(Some(index + 1)), address(index.checked_sub(1))].map(u64::to_le_bytes).concat(),
    };
    kept.iter().enumerate().map(links).collect()
}

/// Debuggers open the libraries by their names in the list, so each gets the name of the file that is really mapped.
fn library_names(halt: &Halt, names: &mut Vec<u8>) -> Vec<Patch> {
    let mut patches = Vec::new();
    for entry in link_map::entries(&halt.memory, &halt.auxv).iter().skip(1) {
        let Some(path) = copies::file_at(halt, entry.dynamic) else { continue };
        let name = SPARE_ADDRESS + names.len() as u64;
        patches.push(Patch { address: entry.address + link_map::NAME, bytes: name.to_le_bytes().to_vec() });
        names.extend(path.as_os_str().as_encoded_bytes());
        // The pointers then do not depend on where the trace is.
        names.resize((names.len() + 1).next_multiple_of(PATH_MAX), 0);
    }
    patches
}

/// Copies the thread's table of thread-local storage to `spare`, if it lies in the runtime's memory, which the file lacks.
fn storage_table(halt: &Halt, thread: &Thread, spare: &mut Vec<u8>) -> Option<Patch> {
    /// glibc keeps the number of modules in the entry before the table, and a generation in the first one.
    const ENTRY_BYTES: u64 = 16;
    let [own, table] = halt.memory.words(thread.fs_base)?;
    if own != thread.fs_base || halt.mappings.iter().any(|mapping| mapping.range.contains(&table)) {
        return None;
    }
    let start = table.checked_sub(ENTRY_BYTES)?;
    let [modules] = halt.memory.words(start)?;
    let mut bytes = vec![0; (usize::from(u16::try_from(modules).ok()?) + 2) * ENTRY_BYTES as usize];
    halt.memory.read(start, &mut bytes);
    let copy = SPARE_ADDRESS + spare.len() as u64 + ENTRY_BYTES;
    spare.extend(bytes);
    Some(Patch { address: thread.fs_base + 8, bytes: copy.to_le_bytes().to_vec() })
}

pub(super) fn of(halt: &Halt, unwinder: &Unwinder) -> Vec<Patch> {
    let mut spare = Vec::new();
    let mut patches = library_names(halt, &mut spare);
    patches.extend(halt.threads.iter().filter_map(|thread| storage_table(halt, thread, &mut spare)));
    if !spare.is_empty() {
        spare.resize(spare.len().next_multiple_of(PATH_MAX), 0);
        patches.push(Patch { address: SPARE_ADDRESS, bytes: spare });
    }
    let mut has_own_frames = false;
    for thread in &halt.threads {
        let mut frames = callers(halt, unwinder, thread);
        patches.extend(without_start(halt, &mut frames));
        has_own_frames |= frames.iter().any(|frame| halt.runtime.contains(&frame.address));
    }
    patches.extend(without_libraries(halt, has_own_frames));
    patches
}
