//! What each entry point of OpenMP's runtime does to the clocks: it releases when it is called, and acquires when it
//! returns.

use super::functions::{Abi, Function, Object};
use super::{Analysis, Body, Chunks, Direction, Step, arguments};
use crate::hooks::{Call, word_at};
use alloc::sync::Arc;
use core::sync::atomic::Ordering::Relaxed;
use relive_happens_before::openmp::{NewTask, Task};
use relive_trace::races::{OPENMP_ATOMIC, OPENMP_CRITICAL};

impl<A: Analysis> Step<'_, A> {
    /// Handles a call. Returns the task that it creates, if any.
    pub(super) fn before(&mut self, function: Function, call: &Call) -> Option<Arc<Task>> {
        if matches!(function, Function::OfThread | Function::BeginSerialRegion) {
            self.chunks().depend_on_thread();
        }
        match function {
            Function::Parallel(abi) => {
                let region = arguments::region(abi, call);
                self.expect_body(region[0], Body::Region(abi));
                self.member().fork(region);
            }
            Function::ParallelIf => {
                self.expect_body(call.arguments[2], Body::Region(Abi::Clang));
                self.member().fork([call.arguments[2], 0]);
            }
            Function::Teams => {
                self.expect_body(call.arguments[0], Body::Team);
                *self.chunks() = Chunks::below(call.stack);
                self.requests.ends_single_threaded = true;
            }
            Function::Lock(Object::Turn) => self.chunks().depend_on_thread(),
            // The variables of each team lie in the frame of the target region.
            Function::NextTeam if call.arguments[3] as u8 != 0 => {
                *self.chunks() = self.calls.target_stack.map_or_default(Chunks::below);
                self.requests.ends_single_threaded = true;
            }
            Function::Target => {
                self.calls.target_stack = Some(call.stack);
                self.expect_body(call.arguments[1], Body::GccTask(0));
                return Some(self.member().create_task(arguments::gcc_target(call)));
            }
            // Fortran passes a pointer.
            Function::SetThreads(index) => self.calls.wants_one_thread = !(2..1 << 16).contains(&call.arguments[index]),
            Function::Unknown => _ = self.constructs.unknown_calls.fetch_add(1, Relaxed),
            Function::Barrier | Function::BeginReduction { waits: true } => self.member().arrive(),
            Function::EndReduction { waits } => {
                self.member().pass_turn();
                if waits {
                    self.member().arrive();
                }
            }
            Function::Unlock(object) => self.unlock(object, call),
            Function::Task(Abi::Gcc) => return Some(self.create_gcc_task(arguments::gcc_task(call), call)),
            Function::Taskloop(Abi::Gcc) => {
                if arguments::gcc_taskloop_has_group(call) {
                    self.member().begin_group();
                }
                return Some(self.create_gcc_task(arguments::gcc_taskloop(call), call));
            }
            Function::Task(Abi::Clang) | Function::TaskWithDependences => self.create_clang_task(function, call),
            // The runtime makes copies of the task that it gets. Clang's code opens the task group itself.
            Function::Taskloop(Abi::Clang) => {
                let is_undeferred = call.arguments[3] as u32 == 0;
                let new = NewTask { is_undeferred, ..arguments::clang_task(call, self.calls.allocated_final) };
                return Some(self.member().create_task(new));
            }
            Function::FulfilEvent => self.member().fulfil_event(),
            Function::OfThread => self.member().bind_to_thread(),
            _ => {}
        }
        None
    }

    /// Handles the return of a call, with this `result`.
    pub(super) fn after(&mut self, function: Function, call: &Call, result: u64) {
        let is_true = result as u32 != 0;
        match function {
            Function::Parallel(abi) => self.member().join(arguments::region(abi, call)),
            Function::ParallelIf => self.member().join([call.arguments[2], 0]),
            Function::NextTeam if result as u8 != 0 => self.chunks().advance(true),
            Function::Teams | Function::NextTeam => *self.chunks() = Chunks::default(),
            Function::Target => self.calls.target_stack = None,
            Function::TargetData => self.member().created_empty_task(&arguments::gcc_target_data(call)),
            Function::EmptyTask => {
                let dependences = arguments::gcc_dependences(call.arguments[0]);
                self.member().created_empty_task(&NewTask { dependences, ..NewTask::default() });
            }
            Function::NextSection => self.chunks().advance_section(is_true),
            Function::NextChunk { is_bool } => self.chunks().advance(if is_bool { result as u8 != 0 } else { is_true }),
            Function::AllocateArray(count) if result != 0 => {
                let bytes = call.arguments[count].saturating_mul(call.arguments[count + 1]);
                self.analysis.forget(&(result..result.saturating_add(bytes)));
            }
            Function::BeginSerialRegion => self.member().begin_serial_region(),
            Function::EndSerialRegion => self.member().end_serial_region(),
            Function::Barrier | Function::EndReduction { waits: true } => self.member().depart(),
            // A thread that gets 0 has nothing left to do, and has passed the barrier. One that gets 1 holds a lock.
            Function::BeginReduction { waits: true } if !is_true => self.member().depart(),
            Function::BeginReduction { .. } if result as u32 == 1 => self.member().take_turn(),
            Function::Lock(object) => self.lock(object, call),
            Function::TryLock(object) if is_true => self.lock(object, call),
            Function::AllocateTask => self.allocated_clang_task(call, result),
            Function::Taskloop(Abi::Gcc) if arguments::gcc_taskloop_has_group(call) => self.member().end_group(),
            Function::BeginUndeferredTask => {
                let is_final = self.calls.allocated_final;
                self.member().begin_undeferred_task(is_final);
            }
            Function::EndUndeferredTask => self.member().end_task(),
            Function::Taskwait => self.member().wait_for_children(),
            Function::WaitForDependences(abi) => {
                let dependences = match (abi, call.arguments) {
                    (Abi::Gcc, [array, ..]) => arguments::gcc_dependences(array),
                    (Abi::Clang, [_, _, count, array, ..]) => arguments::clang_dependences(count, array),
                };
                self.member().wait_for_dependences(&dependences);
            }
            Function::BeginGroup => self.member().begin_group(),
            Function::EndGroup => self.member().end_group(),
            Function::Allocate(size) if result != 0 => {
                self.analysis.forget(&(result..result.saturating_add(call.arguments[size])));
            }
            _ => {}
        }
    }

    fn lock(&mut self, object: Object, call: &Call) {
        let Some(key) = key(object, call) else { return self.member().take_turn() };
        let acquire = || self.analysis.clocks().acquire_in_place(self.me, key);
        self.constructs.synchronise((self.me, self.analysis), key, Direction::ACQUIRE, acquire);
        self.analysis.set_held(key, true);
    }

    fn unlock(&mut self, object: Object, call: &Call) {
        let Some(key) = key(object, call) else { return self.member().pass_turn() };
        let release = || _ = self.analysis.clocks().release(self.me, key);
        self.constructs.synchronise((self.me, self.analysis), key, Direction::RELEASE, release);
        self.analysis.set_held(key, false);
    }

    /// libgomp allocates the task's memory during the call, or runs the task at once.
    fn create_gcc_task(&mut self, new: NewTask, call: &Call) -> Arc<Task> {
        self.expect_body(new.routine, Body::GccTask(call.arguments[3]));
        self.member().create_task(new)
    }

    /// `__kmpc_omp_task_alloc(location, thread, flags, size, size of shared variables, routine)` has returned `task`.
    /// The runtime recycles this memory, and the program writes to it next.
    fn allocated_clang_task(&mut self, call: &Call, task: u64) {
        let [.., own, shared, routine] = call.arguments;
        self.expect_body(routine, Body::ClangTask([own, shared]));
        self.calls.allocated_final = arguments::allocates_final_task(call);
        for (start, bytes) in [(task, own), (word_at(task), shared)] {
            self.analysis.forget(&(start..start.saturating_add(bytes)));
        }
    }

    fn create_clang_task(&mut self, function: Function, call: &Call) {
        let [_, _, address, count, array, _] = call.arguments;
        let mut new = arguments::clang_task(call, self.calls.allocated_final);
        if function == Function::TaskWithDependences {
            new.dependences = arguments::clang_dependences(count, array);
        }
        let mut member = self.member();
        let task = member.continue_task(address).unwrap_or_else(|| member.create_task(new));
        member.place_task(&task, address..address.saturating_add(1));
    }
}

/// The key of a lock in the vector clocks. The team's turn has none.
fn key(object: Object, call: &Call) -> Option<u64> {
    match object {
        Object::Argument(index) => Some(call.arguments[index]),
        Object::Critical => Some(OPENMP_CRITICAL),
        Object::Atomic => Some(OPENMP_ATOMIC),
        Object::Turn => None,
    }
}
