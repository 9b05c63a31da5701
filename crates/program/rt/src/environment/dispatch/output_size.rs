//! The output size of system calls whose arguments do not determine it: `select` for more than `FD_SETSIZE`
//! descriptors, and `semctl(GETALL)`.

use crate::environment::ordering::sysv_ipc;
use crate::environment::output::fd_table;
use relive_sys::linux::syscall::number::SEMCTL;
use relive_syscall_table::Call;

/// The index of the argument to replace by the real count when the outputs are sized. The count is recorded before the
/// outputs.
pub(crate) fn count_argument(row: &Call, number: usize, arguments: &[usize; 6]) -> Option<usize> {
    if fd_table::depends_on_table(row, arguments) {
        return Some(0);
    }
    sysv_ipc::is_getall(number, arguments).then_some(1)
}

/// Asks the kernel for the real count, during recording.
pub(crate) fn real_count(number: usize, arguments: &[usize; 6]) -> usize {
    if number == SEMCTL {
        return sysv_ipc::set_size(arguments[0]);
    }
    (arguments[0] as u32 as usize).min(fd_table::table_size())
}
