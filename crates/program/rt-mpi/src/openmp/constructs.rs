//! What a wrapper does around each kind of entry point.
//!
//! Calls that hand out work compete inside the runtime. A recording makes them under a lock of the team, and a replay
//! in the same order, so the runtime gives the same answers. Each function here returns what the wrapper calls next, or
//! 0. The frame is on the program's stack, so a derived trace and its replay must write the same into it.

use super::functions::{self, Fork, Function};
use super::order::{Last, may_have_waited};
use super::{Binding, Runtime, is_in_team, logs_locks, order, unordered};
use crate::{Role, contained, per_thread, records_order, role};
use core::mem::transmute;
use core::sync::atomic::Ordering::Relaxed;
use relive_order::Kind;
use relive_rt::gate::operation::{Details, Operation, Wait};
use relive_rt::state::control::{self, Mode};
use relive_rt::state::thread;
use relive_sys::interpose::wrappers::Frame;
use relive_sys::linux::syscall;
use relive_sys::sync::lock::{Guard, Lock};
use relive_trace::control::flag;
use relive_trace::mpi::position;

/// libomp blocks a thread that is seven `nowait` loops ahead, so each of those loops needs a lock of its own.
const LOOP_LOCKS: usize = 11;

/// A parallel region. It lives in the frame of the call that runs it, and the runtime gets it in place of the data.
#[derive(Debug)]
#[repr(C)]
struct Team {
    first_word_of_data: usize,
    body: usize,
    /// The body's first three arguments from the program, the rest, and the number of all.
    shared: [usize; 3],
    more_shared: *const usize,
    count: usize,
    outer: Member,
    singles: Lock<Last>,
    loops: [Lock<Last>; LOOP_LOCKS],
}

/// A thread's place in its innermost team.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub(super) struct Member {
    /// Null while the thread makes no operations: without other threads, and inside the runtime, where it runs tasks.
    team: *const Team,
    /// How many loops it has begun.
    loops: usize,
}

impl Member {
    pub(super) fn is_in_team(&self) -> bool {
        !self.team.is_null()
    }
}

/// What the other calls keep in their frames.
#[repr(C)]
struct Saved {
    member: Member,
    held: Option<Guard<'static, Last>>,
}

fn scratch<T>(frame: &mut Frame) -> *mut T {
    const { assert!(size_of::<T>() <= size_of::<Frame>() - core::mem::offset_of!(Frame, scratch)) };
    frame.scratch.as_mut_ptr().cast()
}

fn takes_part() -> bool {
    thread::current_if_known().is_some() && control::mode() != Mode::Off
}

impl Runtime {
    fn has_team_mates(&self) -> bool {
        // SAFETY: this is `omp_get_num_threads`.
        unsafe { transmute::<usize, extern "C" fn() -> i32>(self.team_size)() > 1 }
    }
}

/// # Safety
/// `frame` must be that of a call of the binding's wrapper.
#[inline]
pub(super) unsafe fn next_function(binding: &Binding, frame: &mut Frame) -> usize {
    // SAFETY: guaranteed by the caller. The first step of a call initialises its scratch space.
    unsafe {
        match binding.function {
            Function::Parallel(fork) if frame.calls == 0 => return begin_region(binding, fork, frame),
            Function::Parallel(_) => return end_region(&mut *scratch(frame)),
            Function::GccBody | Function::ClangBody if frame.calls == 0 => return begin_body(binding, frame),
            Function::GccBody | Function::ClangBody => {
                if is_in_team() {
                    pass_and_wait(frame.pc);
                }
                return leave(*scratch(frame));
            }
            Function::Unordered(what) => unordered::construct(what),
            _ => {}
        }
        if frame.calls == 0 {
            scratch::<Saved>(frame).write(Saved { member: enter(), held: None });
        }
        if logs_locks() && takes_part() {
            describe_lock(binding, frame);
        }
        let saved = &mut *scratch::<Saved>(frame);
        let next = match frame.calls {
            _ if saved.member.is_in_team() => in_team(binding, frame, saved),
            0 => binding.real,
            _ => 0,
        };
        if next == 0 { leave(saved.member) } else { next }
    }
}

/// Takes the thread out of its team until [`leave`].
#[inline]
fn enter() -> Member {
    if takes_part() { per_thread().openmp.member.take() } else { Member::default() }
}

#[inline]
fn leave(member: Member) -> usize {
    if takes_part() {
        per_thread().openmp.member.set(member);
        may_have_waited();
    }
    0
}

/// An operation that competes with no other.
fn pass(pc: usize) {
    order().begin_call(pc);
    order().publish();
}

/// Like [`pass`], before the thread waits for others. Its next operation ends that state.
fn pass_and_wait(pc: usize) {
    pass(pc);
    order().store_position(position::WAITS);
}

/// The thread that began a region no longer waits for its team.
fn end_region(team: &mut Team) -> usize {
    // Only a recording uses the locks, and the program may read the rest of its stack.
    team.singles = Lock::new(Last::NONE);
    team.loops = [const { Lock::new(Last::NONE) }; LOOP_LOCKS];
    if takes_part() {
        per_thread().openmp.order.get().inspect(|order| order.store_position(0));
    }
    leave(team.outer)
}

unsafe fn begin_region(binding: &Binding, fork: Fork, frame: &mut Frame) -> usize {
    let team = scratch::<Team>(frame);
    let [first, second, third, fourth, fifth, sixth] = frame.arguments;
    let [gcc_body, clang_body] = binding.runtime.bodies.each_ref().map(|body| body.load(Relaxed));
    let data = team.expose_provenance();
    let (body, shared, count, arguments) = match fork {
        Fork::Gcc | Fork::GccReductions => (first, [second, 0, 0], 1, [gcc_body, data, third, fourth, fifth, sixth]),
        Fork::Clang => (third, [fourth, fifth, sixth], second as u32 as usize, [first, 1, clang_body, data, 0, 0]),
        Fork::ClangIf => (third, [fifth, 0, 0], 1, [first, 1, clang_body, fourth, data, 0]),
    };
    frame.arguments = arguments;
    // SAFETY: the frame has room for the team, and the runtime would read this word of the data.
    unsafe {
        team.write_bytes(0, 1);
        (*team).first_word_of_data = if fork == Fork::GccReductions { *(second as *const usize) } else { 0 };
        (*team).body = body;
        (*team).shared = shared;
        (*team).more_shared = frame.stack_arguments;
        (*team).count = count;
        (*team).outer = enter();
    }
    binding.real
}

unsafe fn begin_body(binding: &Binding, frame: &mut Frame) -> usize {
    let at = if binding.function == Function::GccBody { 0 } else { 2 };
    // SAFETY: the runtime passes on the team, which outlives its bodies. The stack of its caller is readable.
    let team = unsafe {
        let team = &*(frame.arguments[at] as *const Team);
        frame.arguments[at..at + 3].copy_from_slice(&team.shared);
        frame.arguments[5] = *team.more_shared;
        frame.stack_arguments = team.more_shared.add(1);
        frame.stack_count = team.count.saturating_sub(4);
        scratch::<Member>(frame).write(enter());
        team
    };
    let has_mates = binding.runtime.has_team_mates();
    if takes_part() && (has_mates || team.outer.is_in_team()) {
        leave(Member { team, loops: 0 });
        pass(team.body + 1);
        unordered::team_runs();
    }
    // libomp gives a nested team whichever threads are idle.
    if has_mates && team.outer.is_in_team() && binding.runtime.is_llvm {
        unordered::construct("nested teams");
    }
    team.body
}

unsafe fn in_team(binding: &Binding, frame: &mut Frame, saved: &mut Saved) -> usize {
    // SAFETY: a team outlives the calls of its members.
    let team: &'static Team = unsafe { &*saved.member.team };
    match (binding.function, frame.calls) {
        (Function::Lock(_), 0) => _ = order().begin_access(frame.pc),
        (Function::Lock(lock), _) => return has_locked(address_of(lock, binding, frame)),
        (Function::TestLock(lock), _) => return test_lock(binding, frame, lock),
        (Function::BeginLoop, 0) => {
            // clang runs a region with a false `if` clause in place, and the other threads do not count its loops.
            saved.member.loops += usize::from(binding.runtime.has_team_mates());
            compete(&team.loops[saved.member.loops % LOOP_LOCKS], frame.pc, saved);
        }
        // The thread must not hold the team's lock while it waits.
        (Function::NextOrdered, 0) => {
            pass_and_wait(frame.pc);
            return binding.runtime.ordered_start;
        }
        (Function::Next, 0) | (Function::NextOrdered, 1) => {
            compete(&team.loops[saved.member.loops % LOOP_LOCKS], frame.pc, saved);
        }
        (Function::Single, 0) => compete(&team.singles, frame.pc, saved),
        // An ordinary `single` shows which thread is the first. The others release the lock before they wait for it.
        (Function::SingleCopy, 0) => {
            compete(&team.singles, frame.pc, saved);
            return binding.runtime.single_start;
        }
        (Function::SingleCopy, 1) if frame.result as u8 == 0 => {
            has_competed(saved);
            order().store_position(position::WAITS);
        }
        (Function::SingleCopy, 1) | (Function::Unlock(_), 0) => {}
        (Function::Task, 0) => unordered::construct("tasks"),
        (Function::Wait, 0) => pass_and_wait(frame.pc),
        (_, 0) => pass(frame.pc),
        (function, _) => {
            if function == Function::Cancel && frame.result as u8 != 0 {
                unordered::construct("cancellation");
            }
            has_competed(saved);
            return 0;
        }
    }
    binding.real
}

#[inline]
fn compete(object: &'static Lock<Last>, pc: usize, saved: &mut Saved) {
    order().begin_call(pc);
    if records_order() {
        saved.held = Some(object.lock());
    }
}

#[inline]
fn has_competed(saved: &mut Saved) {
    match saved.held.take() {
        Some(mut object) => order().record_on(&mut object),
        None => order().publish(),
    }
}

/// The address that stands for a lock. The runtime's own locks get addresses in its code.
fn address_of(lock: functions::Lock, binding: &Binding, frame: &Frame) -> usize {
    match lock {
        functions::Lock::Plain(at) | functions::Lock::Nestable(at) => frame.arguments[at],
        functions::Lock::Critical => binding.runtime.critical_start,
        functions::Lock::Atomic => binding.runtime.atomic_start,
    }
}

/// Describes a step of a call on a lock, so that `relive locks` sees deadlocks.
#[cold]
fn describe_lock(binding: &Binding, frame: &Frame) {
    let (lock, kind, wait) = match binding.function {
        Function::Lock(lock) => (lock, Kind::Lock, Wait::Forever),
        Function::TestLock(lock) if frame.result as u32 != 0 => (lock, Kind::Lock, Wait::MayFail),
        Function::Unlock(lock) if frame.calls == 0 => (lock, Kind::Unlock, Wait::Forever),
        _ => return,
    };
    let details = || Details { wait, is_reentrant: matches!(lock, functions::Lock::Nestable(_)), ..Details::default() };
    let operation = Operation { kind, object: address_of(lock, binding, frame), pc: frame.pc, details };
    if kind == Kind::Lock && frame.calls == 0 { operation.requested() } else { operation.completed() }
}

fn has_locked(address: usize) -> usize {
    if records_order() {
        order().record_at(address);
    } else {
        order().publish();
    }
    0
}

fn test_lock(binding: &Binding, frame: &Frame, lock: functions::Lock) -> usize {
    let is_imposed = role() == Role::ReplayOrder || control::has_flag(flag::GUIDED);
    if frame.calls == 0 {
        let mut succeeds = order().begin_access(frame.pc);
        if control::has_flag(flag::GUIDED) {
            succeeds = contained::exchange_flag(succeeds);
        }
        if !is_imposed || succeeds {
            return binding.real;
        }
    } else if frame.result as u32 != 0 {
        if records_order() {
            order().mark();
        }
        return has_locked(address_of(lock, binding, frame));
    } else if is_imposed {
        // It is this thread's turn, but the last one still holds the lock.
        syscall::sched_yield();
        return binding.real;
    }
    order().publish();
    0
}
