//! Turns what the gate reports into detector events. This code is translated; the detector runs natively.

use crate::detect::{Detector, OrderedAccess, mutexes};
use crate::{
    DetectorEvent, channels, dispatch, edges, hand_overs, has_one_thread, is_in_allocator, is_on, misuse, native,
    process_ends, range, redundant_unlocks, release_epoch, thread_names,
};
use relive_happens_before::Kind as Misuse;
use relive_order::Kind;
use relive_rt::gate::observer::Observer;
use relive_rt::gate::operation::Action;
use relive_rt::state::control;
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::state::thread::{self, Thread};
use relive_sys::linux::constants::PR_SET_NAME;
use relive_sys::linux::constants::neg_errno::EBADF;
use relive_sys::linux::syscall::number::PRCTL;
use relive_syscall_table::Order;
use relive_trace::control::flag;
use relive_trace::races::{ANY_OBJECT, LOADER_LOCK};

/// The observer that detects data races.
#[derive(Debug)]
pub struct RaceDetector;

impl Observer for RaceDetector {
    #[inline(always)]
    fn action(&self, action: &Action<'_>) {
        if !is_on() {
            return;
        }
        let event = match *action {
            Action::Starts => DetectorEvent::Started,
            Action::CreatesThread(child) => DetectorEvent::Created { child, is_restored: false },
            Action::RestoresThread(child) => DetectorEvent::Created { child, is_restored: true },
            Action::PrecedesOthers => DetectorEvent::Release(ANY_OBJECT),
            Action::FollowsOthers => DetectorEvent::Acquire(ANY_OBJECT),
            Action::Joined(index) => DetectorEvent::Joined(index),
            Action::CreatesProcess => DetectorEvent::DescriptorsShared,
            Action::LocksLoader => DetectorEvent::Acquire(LOADER_LOCK),
            Action::UnlocksLoader => DetectorEvent::Release(LOADER_LOCK),
            Action::UsesObject(object) if !has_one_thread() => DetectorEvent::UsesObject(range(object, 1)),
            Action::FencesAllThreads if !has_one_thread() => DetectorEvent::FencesAllThreads,
            Action::Pauses => DetectorEvent::Pauses,
            Action::Waits => DetectorEvent::Waits,
            Action::FindsOnceDone(cell) => DetectorEvent::OnceDone(cell),
            Action::LocksRobustMutex(cell) => DetectorEvent::Robust { cell, taken: true },
            Action::UnlocksRobustMutex(cell) => DetectorEvent::Robust { cell, taken: false },
            Action::OrderedAccess(pc, code, address) => {
                DetectorEvent::OrderedAccess(OrderedAccess { pc, code, address })
            }
            Action::ReusesMemory(start, bytes) => DetectorEvent::Reset(range(start, bytes)),
            Action::Allocates(start, bytes, asked) => {
                DetectorEvent::Allocated { block: range(start, bytes), asked: asked as u64 }
            }
            Action::Frees(start, bytes) => DetectorEvent::Freed(range(start, bytes)),
            Action::PassesBuffer(ranges, is_written) => DetectorEvent::PassesBuffer { ranges, is_written },
            Action::PostsBuffer(number, ranges, is_written) => {
                DetectorEvent::PostsBuffer { number, ranges, is_written }
            }
            Action::CompletesBuffer(number) => DetectorEvent::CompletesBuffer(number),
            Action::LeavesAllocator if is_in_allocator() => DetectorEvent::LeavesAllocator,
            Action::Reads(start, bytes @ 1..) if !has_one_thread() => {
                DetectorEvent::SyscallAccess { written: false, range: range(start, bytes) }
            }
            Action::Writes(start, bytes) if !has_one_thread() => {
                DetectorEvent::SyscallAccess { written: true, range: range(start, bytes) }
            }
            // Other processes may wait for the stores of a single thread. That matters if a recording can order them.
            Action::SharesMemory if control::has_flag(flag::ATOMICS) => DetectorEvent::MemoryShared,
            // SAFETY: the name is a string.
            Action::NamesThread(thread, name) => unsafe { named(thread, name.as_ptr().addr()) },
            Action::UsesFutex(word) if control::has_flag(flag::RACES) => {
                return native(note_variable, word);
            }
            Action::EndsRun => return Detector::get().run_ends(),
            Action::LeavesImage => return native(report_process_end, 0),
            Action::InstallsHandler(signal) => return hand_overs::installs_handler(signal),
            Action::StartsHandler(signal) => return hand_overs::starts_handler(signal),
            Action::LeavesStreamBuffer(ref buffer) => return hand_overs::leaves_stream_buffer(buffer.clone()),
            Action::UnlocksForeignMutex(mutex) => return misuse::unlocks_foreign_mutex(mutex),
            Action::DestroysLockedMutex(mutex) => DetectorEvent::Misuse(Misuse::DestroyedLocked, mutex as u64),
            _ => return,
        };
        dispatch(&event);
    }

    /// Only a fork child has a detector at this point.
    fn process_starts(&self, _thread: &Thread) {
        if is_on() {
            dispatch(&DetectorEvent::Forked);
        }
    }

    #[inline(always)]
    fn replayed(&self, kind: Kind, cells: &[&ObjectClock], exact: bool) {
        dispatch(&DetectorEvent::Event { kind, cells, exact });
    }

    #[inline(always)]
    fn replayed_mutex(&self, kind: Kind, cell: &ObjectClock) {
        let by = |function| native(function, core::ptr::from_ref(cell).addr());
        match kind {
            Kind::Lock if release_epoch::is_enabled() => {
                if !release_epoch::adds_no_edge(cell) {
                    by(mutexes::locks);
                }
            }
            Kind::Unlock if release_epoch::is_enabled() => {
                if !redundant_unlocks::try_skip(cell) {
                    by(mutexes::unlocks);
                }
            }
            _ => self.replayed(kind, &[cell], true),
        }
    }

    fn acquires(&self, kind: Kind) -> bool {
        !matches!(kind, Kind::Atomic | Kind::Create | Kind::LibcEnter | Kind::LibcLeave) && !edges::only_releases(kind)
    }

    unsafe fn emulated(&self, number: usize, arguments: &[usize; 6], result: isize) {
        if (number, arguments[0], result) == (PRCTL, PR_SET_NAME, 0) {
            // SAFETY: the caller guarantees that the name is readable.
            dispatch(&unsafe { named(thread::current().index.get(), arguments[1]) });
        }
        // A vfork child shares the detector, but has its own descriptors.
        if thread::current().vfork.is_running() {
            return;
        }
        let row = relive_syscall_table::row(number);
        if let Some(effect) = row.descriptors {
            dispatch(&DetectorEvent::Syscall(channels::Syscall { effect, arguments, result }));
        } else if result == EBADF && matches!(row.order, Some(Order::ReleasesDescriptor | Order::ExchangesDescriptor)) {
            dispatch(&DetectorEvent::WriteToClosed(arguments[0] as u32));
        }
    }
}

/// # Safety
/// `name` must be readable up to its terminating zero or the kernel's limit for thread names.
unsafe fn named(thread: u32, name: usize) -> DetectorEvent<'static> {
    // SAFETY: guaranteed by the caller.
    DetectorEvent::Named { thread, name: unsafe { thread_names::read(name) } }
}

extern "C" fn report_process_end(_: usize) {
    process_ends();
}

extern "C" fn note_variable(word: usize) {
    if thread::current_if_known().is_some() {
        Detector::get().futex_word(thread::current().index.get(), &range(word, size_of::<u32>()));
    }
}
