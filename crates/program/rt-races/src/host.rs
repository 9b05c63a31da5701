//! The translator's host in a process whose races are detected.

use core::ops::Range;
use core::ptr::NonNull;
use relive_dbi::{Error, Host, Kernel, Reserve, Scheduler};
use relive_rt::tools::dbi::Process;

/// The runtime's host, which also tells the detector of exits, forks and changed mappings.
pub(crate) struct ObservedProcess;

impl Host for ObservedProcess {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        Process.read(address, into)
    }

    fn is_outside(&self, address: u64) -> bool {
        Process.is_outside(address)
    }

    fn scheduler(&self) -> Option<&dyn Scheduler> {
        Process.scheduler()
    }

    fn kernel(&self) -> Option<&dyn Kernel> {
        Process.kernel()
    }

    fn thread_memory(&self, reserve: Reserve) -> Option<NonNull<u8>> {
        Process.thread_memory(reserve)
    }

    fn escaped(&self, ip: u64) {
        Process.escaped(ip);
    }

    fn lost(&self, ip: u64, why: Error) {
        Process.lost(ip, why);
    }

    fn thread_ends(&self, _memory: NonNull<u8>) {
        crate::thread_ends();
    }

    fn process_ends(&self) {
        crate::process_ends();
    }

    fn process_dies(&self) {
        crate::process_dies();
    }

    fn around_fork(&self, fork: &mut dyn FnMut()) {
        crate::around_fork(&mut || Process.around_fork(&mut *fork));
    }

    fn remaps(&self, pages: &Range<u64>) {
        crate::access_tool::remaps(pages);
    }
}
