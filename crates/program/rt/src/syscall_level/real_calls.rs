//! Makes the system calls that the lower layers leave to the kernel, and tells the scheduler and the translator.

use super::task::{BUFFER_BYTES, Task};
use super::{actions, is_replay, untranslated, vdso};
use crate::scheduler::{self, direct};
use crate::state::program_memory::Program;
use crate::state::{checked_memory, vfork_child};
use crate::tools::dbi;
use relive_sys::linux::constants::SIGSEGV;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::signal::{self, bit};
use relive_sys::linux::syscall::number::{CLONE, EXECVE, EXECVEAT, EXIT_GROUP, FORK};
use relive_sys::linux::syscall_dispatch::plain_call;
use relive_syscall_table::{Bytes, Output, Resolved, When};

/// # Safety
/// As for the system call.
pub(super) unsafe fn make(number: usize, arguments: &[usize; 6]) -> isize {
    let task = Task::current();
    let is_exec = matches!(number, EXECVE | EXECVEAT);
    if is_exec && is_replay() {
        actions::bequeath(task);
    }
    // The new image inherits the mask.
    let blocks_faults = is_exec && dbi::emulator().protects() && task.state.mask.get() & bit(SIGSEGV) != 0;
    if blocks_faults {
        signal::block(SIGSEGV);
    }
    let mut staged = None;
    // SAFETY: guaranteed by the caller. Signals are blocked for a fork, and a staged output is as large as the program's.
    let mut call = |may_block: bool| unsafe {
        if may_block && scheduler::has_had_threads() {
            staged = Staged::of(task, number, arguments);
        }
        if matches!(number, CLONE | FORK) {
            dbi::emulator().copy_process(number, &core::array::from_fn(|index| arguments[index]))
        } else if may_block || is_exec || relive_syscall_table::row(number).mask.is_some() {
            task.block.interruptible_call(number, staged.as_ref().map_or(arguments, |staged| &staged.arguments))
        } else if let Some(slot) = task.state.vdso_return_slot.get()
            && let Some(result) = vdso::read_clock(number, arguments, slot)
        {
            result
        } else {
            plain_call(number, arguments)
        }
    };
    // The thread in whose place a `vfork` child runs goes on.
    let is_unseen = (is_exec || number == EXIT_GROUP) && vfork_child::is_child();
    let result = if is_unseen {
        call(false)
    } else if untranslated::waits_alone(number) {
        call(true)
    } else {
        direct::system_call(number, arguments, call)
    };
    if blocks_faults {
        actions::apply_mask(task);
    }
    staged.map_or(result, |staged| staged.finish(arguments, result))
}

/// A call whose first output goes to the task's buffer. Other threads then see it when this one runs again, as in a replay.
struct Staged {
    output: Output,
    arguments: [usize; 6],
}

impl Staged {
    fn of(task: &Task, number: usize, arguments: &[usize; 6]) -> Option<Self> {
        let Ok(Resolved::Emulate(&[output, ..])) = relive_syscall_table::resolve(number, arguments, &Program) else {
            return None;
        };
        let index = usize::from(output.argument);
        let capacity = match output.bytes {
            Bytes::Result => *arguments.get(index + 1)?,
            Bytes::Capped { .. } | Bytes::Counted { .. } => {
                relive_syscall_table::single(&[output], arguments, isize::MAX)[1]
            }
            _ => return None,
        };
        let mut given = *arguments;
        given[index] = task.buffer();
        let fits =
            arguments[index] != 0 && capacity <= BUFFER_BYTES && matches!(output.when, When::Success | When::Positive);
        fits.then_some(Self { output, arguments: given })
    }

    fn finish(&self, wanted: &[usize; 6], result: isize) -> isize {
        let [buffer, bytes] = relive_syscall_table::single(&[self.output], &self.arguments, result);
        // SAFETY: the kernel has written these bytes of the task's buffer.
        let data = || unsafe { core::slice::from_raw_parts(buffer as *const u8, bytes) };
        if bytes == 0 || checked_memory::write(wanted[usize::from(self.output.argument)], data()) {
            result
        } else {
            EFAULT
        }
    }
}
