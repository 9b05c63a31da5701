//! `clone`, `clone3`, `fork` and `vfork`.
//!
//! The kernel never writes a thread id into the program's memory. The runtime writes the recorded one.

use super::actions::{self, Actions};
use super::memory::{Outcome, load, store};
use super::suspension::{self, Suspension};
use super::task::{Start, Task};
use super::{RSP, calls, follows_kernel_rules, functions, is_replay, recorded};
use crate::environment::dispatch;
use crate::environment::process::vfork;
use crate::gate::operation::{Action, are_accesses_wanted};
use crate::lifecycle::{self, Child, Creation};
use crate::scheduler::{self, direct, direct::Sharer};
use crate::state::thread;
use crate::tools::dbi;
use relive_dbi::Context;
use relive_sys::linux::constants::neg_errno::{EAGAIN, EINVAL, ENOMEM, ENOSYS};
use relive_sys::linux::constants::{CLONE_THREAD, CLONE_VFORK, SIGCHLD};
use relive_sys::linux::maps;
use relive_sys::linux::syscall::number::{CLONE, FORK, PIDFD_OPEN, VFORK};

const VM: usize = 0x100;
const SIGHAND: usize = 0x800;
const PIDFD: usize = 0x1000;
const SETTLS: usize = 0x8_0000;
const PARENT_SETTID: usize = 0x10_0000;
const CHILD_CLEARTID: usize = 0x20_0000;
const CHILD_SETTID: usize = 0x100_0000;
const CLEAR_SIGHAND: usize = 1 << 32;
const EMULATED: usize = SETTLS | PARENT_SETTID | CHILD_CLEARTID | CHILD_SETTID | CLEAR_SIGHAND;
/// With `CLONE_FS` and `CLONE_FILES`. All descriptors of a replay are the runtime's.
pub(super) const REPLAYED_THREAD: usize = VM | SIGHAND | CLONE_THREAD | 0x600;

/// The arguments of any of the four calls.
#[derive(Clone, Copy, Default)]
pub(super) struct Request {
    flags: usize,
    stack: usize,
    /// 0 if it is unknown.
    stack_bytes: usize,
    pidfd: usize,
    parent_tid: usize,
    child_tid: usize,
    tls: usize,
}

impl Request {
    fn of(number: usize, &[flags, stack, parent_tid, child_tid, tls, _]: &[usize; 6]) -> Outcome<Self> {
        Ok(match number {
            FORK => Self { flags: SIGCHLD as usize, ..Self::default() },
            VFORK => Self { flags: VM | CLONE_VFORK | SIGCHLD as usize, ..Self::default() },
            CLONE => Self {
                flags: flags as u32 as usize,
                stack,
                stack_bytes: 0,
                pidfd: parent_tid,
                parent_tid,
                child_tid,
                tls,
            },
            _ => Self::of_clone3(flags, stack)?,
        })
    }

    fn of_clone3(address: usize, bytes: usize) -> Outcome<Self> {
        const SET_TID_SIZE: usize = 72;
        if bytes < size_of::<[usize; 8]>() {
            return Err(EINVAL);
        }
        let [flags, pidfd, child_tid, parent_tid, signal, stack, stack_bytes, tls]: [usize; 8] = load(address)?;
        if signal > 64 || (stack == 0) != (stack_bytes == 0) {
            return Err(EINVAL);
        }
        // `clone` cannot choose ids, a cgroup or a time namespace.
        if flags & !(0xFFFF_FF00 | CLEAR_SIGHAND) != 0
            || bytes > SET_TID_SIZE && load::<usize>(address + SET_TID_SIZE)? != 0
        {
            return Err(dispatch::denied::refuse(
                relive_sys::linux::syscall::number::CLONE3,
                &[address, bytes, 0, 0, 0, 0],
                -ENOSYS as u16,
            ));
        }
        let stack = stack.wrapping_add(stack_bytes);
        Ok(Self { flags: flags | signal, stack, stack_bytes, pidfd, parent_tid, child_tid, tls })
    }

    fn has(&self, flag: usize) -> bool {
        self.flags & flag != 0
    }

    /// The registers with which the child starts.
    fn child_context(&self, parent: &Context) -> Context {
        let mut context = *parent;
        calls::complete(&mut context, 0);
        if self.stack != 0 {
            context.general[RSP] = self.stack as u64;
        }
        context
    }

    /// Tells the race detector that the new thread's stack, and the thread-local storage above it, hold new objects. libc may
    /// have taken them from a thread that has ended.
    fn report_stack(&self) {
        /// More than a thread's static thread-local storage.
        const STORAGE_BYTES_MAX: usize = 1 << 28;
        if !are_accesses_wanted() || self.stack == 0 {
            return;
        }
        let mut start = self.stack.wrapping_sub(self.stack_bytes);
        if self.stack_bytes == 0 {
            maps::each(|range| start = if range.contains(&(self.stack - 1)) { range.start } else { start });
        }
        let is_above = self.has(SETTLS) && self.tls.wrapping_sub(self.stack) < STORAGE_BYTES_MAX;
        Action::ReusesMemory(start, if is_above { self.tls } else { self.stack }.wrapping_sub(start)).report();
    }

    /// Like the kernel, this ignores bad addresses.
    fn set_up(&self, child: &Task, tid: u32) {
        child.begin(tid);
        if self.has(CHILD_CLEARTID) {
            child.state.exit_word.set(self.child_tid);
        }
        if self.has(CHILD_SETTID) {
            let _ = store(self.child_tid, &tid);
        }
        if self.has(SETTLS) {
            let _ = calls::set_thread_pointer(child, self.tls);
        }
    }

    /// Called in a child that goes on with its parent's task.
    fn take_over(&self, task: &Task) {
        self.set_up(task, dispatch::program_pid());
        task.state.is_process.set(false);
        if self.has(CLEAR_SIGHAND) {
            Actions::of(task).clear_handlers();
        }
    }
}

pub(super) fn create(task: &Task, context: &mut Context, number: usize, arguments: &[usize; 6]) -> Outcome {
    let request = Request::of(number, arguments)?;
    if request.has(CLONE_THREAD) && !request.has(SIGHAND) || request.has(SIGHAND) && !request.has(VM) {
        return Err(EINVAL);
    }
    if request.has(PIDFD) && request.has(PARENT_SETTID) && request.pidfd == request.parent_tid && follows_kernel_rules()
    {
        return Err(EINVAL);
    }
    actions::block_all(task, u64::MAX);
    let pidfd = if request.has(PIDFD) { request.pidfd } else { 0 };
    let result = if request.has(CLONE_THREAD) || request.has(VM) && !request.has(CLONE_VFORK) {
        create_thread(task, context, &request)
    } else if request.has(VM) && vfork::before_clone(0, pidfd) {
        run_vfork_child(task, context, &request)
    } else {
        fork(task, context, &request)
    };
    if result > 0 && request.has(PARENT_SETTID) {
        let _ = store(request.parent_tid, &(result as u32));
    }
    actions::apply_mask(task);
    Ok(result)
}

fn create_thread(parent: &Task, context: &Context, request: &Request) -> isize {
    let Some(task) = Task::allocate() else { return ENOMEM };
    let is_process = !request.has(CLONE_THREAD);
    if is_process && !is_replay() {
        let Some(sharer) = Sharer::allocate() else { return ENOMEM };
        task.sharer.set(Some(sharer));
    }
    let state = match lifecycle::before_create(context.ip as usize) {
        Creation::Child(state) => state,
        Creation::Fails(error) => return -(error as isize),
        Creation::Unknown => return EAGAIN,
    };
    task.start.set(Start::Thread(state));
    task.thread.set(state);
    task.thread().serial.key_rights.set(crate::state::protection_keys::rights());
    task.block.program_fs.set(parent.block.program_fs.get());
    request.report_stack();
    lifecycle::about_to_clone();
    let flags = if is_replay() { REPLAYED_THREAD } else { request.flags & !(EMULATED | CLONE_VFORK) };
    let arguments = match task.sharer.get() {
        Some(sharer) => [flags | CHILD_CLEARTID, 0, request.pidfd, sharer.is_alive.as_ptr().addr(), 0],
        None => [flags, 0, request.pidfd, 0, 0],
    };
    // SAFETY: signals are blocked, and the state is that of this creation. The child waits for its first run.
    let live = unsafe {
        (*state).start.set([task.address(); 2]);
        let live = dbi::emulator().spawn(&arguments, &task.block, &request.child_context(context));
        if let (1.., Some(sharer)) = (live, task.sharer.get()) {
            direct::watch_sharer(thread::current(), sharer, &*state, live as u32);
        }
        lifecycle::after_create(state, task.address(), true, -live.min(0) as i32, 0);
        live
    };
    if live < 0 {
        return live;
    }
    let tid = recorded(relive_sys::linux::syscall::number::GETTID, || live);
    if request.has(PIDFD) && follows_kernel_rules() {
        let descriptor = recorded(PIDFD_OPEN, || load::<u32>(request.pidfd).map_or(-1, |fd| fd as isize));
        let _ = store(request.pidfd, &(descriptor as u32));
    }
    task.state.assign(&parent.state);
    task.state.stack.take();
    task.state.is_process.set(is_process);
    super::sharing::HAS_HAD_ONE.fetch_or(is_process, core::sync::atomic::Ordering::Relaxed);
    if !request.has(SIGHAND) {
        task.state.actions.set(Actions::of(parent).lasting_copy());
    }
    request.set_up(task, tid as u32);
    tid
}

pub(super) fn thread_starts(task: &Task, state: Child) {
    direct::thread_begins();
    // SAFETY: `create_thread` has prepared the state for this thread.
    unsafe { lifecycle::thread_started(state, task.address()) };
}

fn run_vfork_child(task: &Task, context: &Context, request: &Request) -> isize {
    let saved = task.state.clone();
    let thread_pointer = task.block.program_fs.get();
    let actions = Actions::of(task).copy();
    let flags = request.flags & if is_replay() { VM | CLONE_VFORK | PIDFD | 0xFF } else { !EMULATED };
    task.start.set(Start::VforkChild(*request));
    // SAFETY: signals are blocked. The copy of the actions is used only until the call returns, or by a fork of the child,
    // which never returns to this frame.
    let live = unsafe {
        if !request.has(SIGHAND) {
            task.state.actions.set((&raw const actions).as_ref());
        }
        dbi::emulator().vfork(&[flags, 0, request.pidfd, 0, 0], &request.child_context(context))
    };
    if live > 0 && task.state.exit_word.get() != 0 {
        let _ = store(task.state.exit_word.get(), &0u32);
    }
    task.block.take_signal();
    task.state.assign(&saved);
    task.block.program_fs.set(thread_pointer);
    // A replay leaves out the last instructions of a child that was killed.
    scheduler::anchor(thread::current());
    vfork::parent_resumed(live).unwrap_or(live)
}

pub(super) fn vfork_child_starts(task: &Task, request: &Request) {
    vfork::child_started();
    request.take_over(task);
    direct::vfork_child_begins();
}

fn fork(task: &Task, context: &mut Context, request: &Request) -> isize {
    let suspension = (request.has(CLONE_VFORK) && follows_kernel_rules()).then(Suspension::prepare);
    let (flags, parent) = (request.flags & !(EMULATED | CLONE_VFORK | SIGHAND), task.thread().index.get());
    // SAFETY: the call copies the process, and the only pointer is the program's.
    let result = unsafe { dispatch::handle_raw_fork(CLONE, &[flags, 0, request.pidfd, 0, 0, 0]) }.unwrap_or(EAGAIN);
    if result == 0 {
        Task::live().for_each(|other| other.begin(0));
        request.take_over(task);
        context.general[RSP] = request.child_context(context).general[RSP];
        task.sharer.set(None);
        functions::forked(parent);
        suspension::child_begins(suspension);
    } else if let Some(suspension) = suspension {
        suspension.wait(result);
    }
    result
}
