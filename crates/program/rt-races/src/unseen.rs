//! Decides whether the synchronisation of a process at the syscall level can be seen, and tells the launcher if not.

use crate::Pass;
use crate::result_file::ResultFile;
use relive_rt::state::control;
use relive_rt::syscall_level::{functions, restored_libraries};
use relive_sys::image::elf::is_go_program;
use relive_sys::linux::maps;
use relive_sys::linux::signal::is_own_code;
use relive_trace::races::FOUND;
use relive_trace::races::word::{self, unseen};

/// One of [`unseen`], if it applies. Only the program and its dynamic loader must have been mapped.
pub(crate) fn obstacle() -> Option<u64> {
    let (mut has_libc, mut has_go) = (!functions::static_libc().is_empty(), false);
    maps::each_file_of_code(|range, _, path| {
        has_libc |= functions::is_libc_file(path);
        has_go |= !is_own_code(range.start) && is_go_program(path);
    });
    let is_in_openmp = restored_libraries().any(crate::access_tool::is_openmp_file);
    let reasons = [(has_go, unseen::GO), (!has_libc, unseen::LIBC), (is_in_openmp, unseen::SNAPSHOT)];
    reasons.into_iter().find_map(|(applies, why)| applies.then_some(why))
}

/// Tells the launcher why this process is not analysed.
pub(crate) fn report(pass: Pass, why: u64) {
    if pass == Pass::Detect {
        ResultFile::new(FOUND).append(&[word::UNSEEN, control::process().into(), why]);
    }
}
