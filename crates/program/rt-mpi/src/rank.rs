//! The crate's whole interface: what the runtime and its interceptors ask of an MPI rank, and what they tell it.

use super::{
    Role, contained, exit_handlers, guide, instructions, interpose, lifecycle, plug_ins, printed, role, values,
};
use alloc::vec::Vec;
use relive_order::Kind;
use relive_rt::gate::imposed::Attempt;
use relive_rt::gate::observer::Observer;
use relive_rt::gate::operation::Action;
use relive_rt::gate::steering::{Hooks, Steering};
use relive_rt::state::thread::Thread;
use relive_sys::image::loaded::{Module, Segment};

/// Steers and observes the process if it is an MPI rank.
#[derive(Debug)]
pub struct Rank;

impl Observer for Rank {
    #[inline]
    fn action(&self, action: &Action<'_>) {
        match *action {
            // SAFETY: the action describes a call that has returned.
            Action::Prints(number, arguments, result) => unsafe { printed::copy(number, arguments, result) },
            Action::CallsOnce => guide::count_once_call(),
            _ => {}
        }
    }
}

impl Steering for Rank {
    fn start(&self, hooks: &'static Hooks) {
        crate::start(hooks);
    }

    fn program_starts(&self) {
        values::program_starts();
    }

    unsafe fn forked(&self, thread: &Thread) {
        // SAFETY: guaranteed by the caller.
        unsafe { crate::forked(thread) };
    }

    fn before_thread(&self, pc: usize) {
        crate::before_thread(pc);
    }

    fn index_of_child(&self, parent: u32, child_number: u32) -> Option<u32> {
        guide::index_of_child(parent, child_number)
    }

    fn prepare_thread(&self, thread: &Thread) {
        guide::prepare_thread(thread);
    }

    fn thread_starts(&self) {
        guide::thread_starts();
    }

    #[inline(always)]
    fn await_turn(&self, pc: usize) {
        guide::await_turn(pc);
    }

    #[inline(always)]
    fn announce(&self) {
        guide::announce();
    }

    #[inline(always)]
    fn attempt(&self, kind: Kind, pc: usize) -> Attempt {
        guide::attempt(kind, pc)
    }

    #[inline(always)]
    fn result(&self) -> Option<i32> {
        guide::result()
    }

    fn recorded(&self, kind: Kind) {
        guide::recorded(kind);
    }

    fn loses_initialiser(&self, guard: Option<u64>) -> bool {
        guide::loses_initialiser(guard)
    }

    fn take_value(&self) -> Option<i64> {
        guide::take_value()
    }

    fn counter(&self, real: u64, pc: &dyn Fn() -> Option<usize>) -> u64 {
        instructions::guided_counter(real, pc)
    }

    #[inline(always)]
    unsafe fn opened(&self, path: usize, fd: i32) {
        // SAFETY: guaranteed by the caller.
        unsafe { values::opened(path, fd) };
    }

    #[inline(always)]
    fn closed(&self, fd: i32) {
        values::closed(fd);
    }

    #[inline(always)]
    fn decides_reads(&self) -> bool {
        values::reads_random_device()
    }

    #[inline(always)]
    unsafe fn has_read(&self, fd: i32, address: usize, length: usize, pc: usize) {
        // SAFETY: guaranteed by the caller.
        unsafe { values::has_read(fd, address, length, pc) };
    }

    #[inline(always)]
    fn uses_file(&self, fd: i32, path: usize, flags: u32) {
        if crate::records_order() {
            crate::files::note(fd, path, flags);
        }
    }

    fn signal_target(&self, pid: i32) -> Option<i32> {
        values::signal_target(pid)
    }

    fn loaded_modules(&self) -> Vec<Module> {
        interpose::loaded_modules()
    }

    fn hides_modules(&self) -> bool {
        plug_ins::are_hidden()
    }

    fn shown_segments(&self, address: usize) -> Option<&'static [Segment]> {
        interpose::shown_segments(address)
    }

    fn loading_begins(&self) {
        values::set_loading(true);
        plug_ins::loading_begins();
    }

    fn loading_ends(&self) {
        values::set_loading(false);
        plug_ins::loading_ends();
        interpose::modules_changed();
    }

    fn is_loading(&self) -> bool {
        crate::is_loading()
    }

    fn runs_constructors(&self) -> bool {
        values::runs_constructors()
    }

    fn is_library(&self, address: usize) -> bool {
        interpose::is_library(address)
    }

    #[inline(always)]
    fn is_self_contained(&self) -> bool {
        role().is_contained()
    }

    #[inline(always)]
    fn is_library_absent(&self) -> bool {
        role() == Role::ReplayContained
    }

    fn exchange(&self, bytes: &mut Vec<u8>) {
        contained::exchange(bytes);
    }

    fn library_writes(&self, bytes: &[u8]) {
        lifecycle::library_writes(bytes);
    }

    unsafe fn keep_exit_handler(&self, function: usize, argument: usize) {
        // SAFETY: guaranteed by the caller.
        unsafe { exit_handlers::keep(function, argument) };
    }

    fn run_exit_handlers(&self) {
        exit_handlers::run();
    }
}
