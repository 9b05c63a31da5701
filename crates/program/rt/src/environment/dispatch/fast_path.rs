//! The recording fast path, for system calls that need nothing but a record of their result and at most one output
//! buffer.
//!
//! Most calls that programs make are of these few kinds, and skip the checks for special cases.

use crate::environment::code::faults;
use crate::environment::files::proc_exe;
use crate::environment::memory::shared_files::changed;
use crate::environment::memory::{changes, locking};
use crate::environment::ordering::{sysv_ipc, timed_waits};
use crate::environment::output::{self, fd_table};
use crate::environment::process::setxid;
use crate::environment::signals;
use crate::gate::operation::is_print_wanted;
use crate::scheduler;
use crate::state::control::{self, Mode};
use crate::state::{reserved_fds, thread};
use crate::stream::writer;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::F_DUPFD_CLOEXEC;
use relive_sys::linux::syscall::number::{CLOSE, DUP, FCNTL, GETDENTS64, GETPID, PIDFD_GETFD, POLL};
use relive_syscall_table::{Call, NUMBERS_END, Output, Treatment};

/// The handling that a system call needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// The call only has to be made and recorded.
    Plain,
    /// The call may be a timed wait.
    Timed,
    /// The call takes a path, which may be `/proc/self/exe`, or lists a folder, which may be `/proc/self/fd`.
    Named,
    /// The call may duplicate or close a descriptor of the session's output, or name a reserved descriptor.
    Descriptor,
    /// The call must take the slow path.
    Other,
}

/// What the fast path needs of a call's row, computed at compile time.
#[derive(Clone, Copy, Debug)]
struct Row {
    class: Class,
    /// The single buffer that the kernel writes, if any.
    output: Option<Output>,
}

static ROWS: [Row; NUMBERS_END] = {
    let mut rows = [Row { class: Class::Other, output: None }; NUMBERS_END];
    let mut number = 0;
    while number < NUMBERS_END {
        rows[number] = row_of(number);
        number += 1;
    }
    rows
};

const fn row_of(number: usize) -> Row {
    let call = relive_syscall_table::row(number);
    let output = match call.treatment {
        Treatment::Emulate([]) => None,
        Treatment::Emulate(outputs) if relive_syscall_table::is_single(outputs) => Some(outputs[0]),
        // The `fcntl` commands of the fast path write no memory.
        _ if number == FCNTL => None,
        _ => return Row { class: Class::Other, output: None },
    };
    Row { class: class_of(call, number), output }
}

const fn class_of(call: &Call, number: usize) -> Class {
    if matches!(number, CLOSE | FCNTL | DUP) {
        return Class::Descriptor;
    }
    if proc_exe::names_file(number) || number == GETDENTS64 {
        return Class::Named;
    }
    // Ask the row and each module that treats calls specially, so that there is no second list to maintain.
    let special = matches!(number, GETPID | PIDFD_GETFD)
        || scheduler::arms_timer(number)
        || setxid::is_changed_by(number)
        || locking::is_special(number)
        || call.is_sleep()
        || call.sends_signal()
        || call.takes_sets()
        || proc_exe::link_argument(number).is_some()
        || output::destination(number).is_some()
        || call.mask.is_some()
        || sysv_ipc::kind_of(call).is_some()
        || reserved_fds::may_close(number);
    if special {
        Class::Other
    } else if call.timeout.is_some() {
        Class::Timed
    } else {
        Class::Plain
    }
}

/// Whether this is a common `fcntl` command that only returns a value. The slow path searches a list for the others.
const fn is_plain_command(command: usize) -> bool {
    const F_SETFL: usize = 4;
    command <= F_SETFL || command == F_DUPFD_CLOEXEC
}

/// Whether the call qualifies for the fast path and the calling thread is recording. If so, the caller makes the call
/// and then calls [`record_result`].
#[inline]
pub(crate) fn is_fast_path(number: usize, arguments: &[usize; 6]) -> bool {
    let Some(row) = ROWS.get(number).filter(|row| row.class != Class::Other) else { return false };
    if reserved_fds::is_probed(number, arguments) || scheduler::footprint::wants(number, arguments) {
        return false;
    }
    if row.class == Class::Descriptor {
        match number {
            FCNTL if !is_plain_command(arguments[1]) => return false,
            CLOSE if reserved_fds::is_reserved(arguments[0]) => return false,
            _ => {}
        }
    } else if output::is_echoed(number, arguments) || changed::is_possible(number, arguments) {
        // The first kind waits for other writes before the call; the second must record its effect on a shared mapping.
        return false;
    } else if number == POLL && recording().is_some_and(|thread| thread.lookup.around_poll.get().is_some()) {
        return false;
    } else if row.class == Class::Timed && faults::hides_signals() {
        // `SA_RESTART` doesn't restart these, and the runtime can do so only on the slow path.
        return false;
    }
    !is_print_wanted(number, arguments[0])
        && recording().is_some_and(|thread| {
            !thread.serial.is_on() && !thread.malloc.hides_call(number) && thread.possible_probe.get().is_none()
        })
}

/// The calling thread's state, if it is recording, is neither forking nor in passthrough mode, and no hunt wants its inputs.
#[inline(always)]
pub(crate) fn recording() -> Option<&'static thread::Thread> {
    let is_plain = || control::mode() == Mode::Record && !scheduler::inputs::is_on() && !scheduler::stalls::is_on();
    thread::current_if_known()
        .filter(|thread| thread.forking.get().is_none() && !thread.passthrough.get() && is_plain())
}

/// Records a fast-path call that returned `result`. Returns the result for the program.
///
/// # Safety
/// The system call must just have been made with these arguments.
pub(crate) unsafe extern "C" fn record_result(number: usize, arguments: *const [usize; 6], result: isize) -> isize {
    // SAFETY: the arguments are forwarded unchanged.
    unsafe { runtime_stack::run(record_on_runtime_stack, number, arguments.addr(), result as usize, 0, 0) }
}

unsafe extern "C" fn record_on_runtime_stack(
    number: usize,
    arguments: usize,
    result: usize,
    _: usize,
    _: usize,
) -> isize {
    let (arguments, mut result) = (arguments as *const [usize; 6], result as isize);
    // SAFETY: guaranteed by the caller; the kernel has written the output buffer.
    unsafe {
        let (arguments, row) = (&*arguments, &ROWS[number]);
        let Some(thread) = thread::current_if_known() else { return result };
        if row.class == Class::Named {
            result = proc_exe::fix_up(number, arguments, result);
        }
        let outputs = row.output.as_slice();
        let check = output::check(number, arguments, result);
        let range = check.range().unwrap_or_else(|| relive_syscall_table::single(outputs, arguments, result));
        if row.class == Class::Timed && result == 0 && relive_syscall_table::row(number).is_timed_wait(arguments) {
            let progress = timed_waits::record_end(thread);
            let ranges = [range, progress.range()];
            writer::append_syscall(thread, number, result, &|visit| {
                for [address, length] in ranges.into_iter().filter(|range| range[1] > 0) {
                    visit(address, length);
                }
            });
        } else {
            writer::append_single(thread, number, result, range);
            output::prints::mark(thread, number, arguments);
            timed_waits::note_clock_read(thread, number);
        }
        if row.class == Class::Descriptor {
            fd_table::follow(number, arguments, result);
        }
        changes::record_after_call(thread, number, arguments, result);
        output::opened(number, arguments, result);
        crate::gate::record::catch_up_with_tsc_trap(thread);
        signals::after_syscall::recorded(thread, number, result, false);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::{Class, ROWS, is_plain_command};
    use crate::state::program_memory::Program;
    use relive_sys::linux::syscall::number::{
        CLOSE, EXIT_GROUP, FCNTL, FORK, GETPID, MMAP, MQ_TIMEDSEND, NEWFSTATAT, PPOLL, READ, RT_SIGACTION, SEMOP,
        SENDFILE, WAIT4,
    };
    use relive_syscall_table::{NUMBERS_END, Resolved};

    #[test]
    fn calls_with_effects_take_the_slow_path() {
        for number in [EXIT_GROUP, FORK, MMAP, RT_SIGACTION, WAIT4, GETPID, SEMOP, MQ_TIMEDSEND, PPOLL, SENDFILE] {
            assert_eq!(ROWS[number].class, Class::Other, "{number}");
        }
        let classes = [READ, NEWFSTATAT, CLOSE, FCNTL].map(|number| ROWS[number].class);
        assert_eq!(classes, [Class::Plain, Class::Named, Class::Descriptor, Class::Descriptor]);
    }

    #[test]
    fn rows_agree_with_the_table() {
        for number in (0..NUMBERS_END).filter(|&number| number != FCNTL && ROWS[number].class != Class::Other) {
            let resolved = relive_syscall_table::resolve(number, &[0; 6], &Program);
            let Ok(Resolved::Emulate(outputs)) = resolved else { panic!("{number}: {resolved:?}") };
            assert_eq!(outputs, ROWS[number].output.as_slice(), "{number}");
        }
    }

    #[test]
    fn plain_commands_write_nothing() {
        for command in (0..2000).filter(|&command| is_plain_command(command)) {
            let resolved = relive_syscall_table::resolve(FCNTL, &[0, command, 0, 0, 0, 0], &Program);
            assert!(matches!(resolved, Ok(Resolved::Emulate([]))), "{command}");
        }
    }
}
