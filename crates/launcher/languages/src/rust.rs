//! Rust: the mutexes of the standard library, the thread of the test harness, and tokio's tasks.

use crate::process::{NativeThread, Process, receiver};
use crate::{Lock, LockState, LockWord, LogicalThread, Role, Wait};
use relive_debuginfo::frames::{is_dependency, is_system, rust_path};
use relive_debuginfo::names::Frame;
use relive_debuginfo::stacks::RawModule;
use std::collections::HashMap;

/// The function that polls a task of one type. The vtable of such tasks begins with it.
const POLL: &str = "tokio::runtime::task::raw::poll";
/// A task begins with its state and a link, and then has its vtable.
const VTABLE: u64 = 16;
const TASK_ALIGNMENT: u64 = 64;
/// Bits of that state.
const IS_RUNNING: u64 = 0b1;
const IS_RUNNING_OR_NOTIFIED: u64 = 0b101;
const IS_COMPLETE: u64 = 0b10;

/// `is_wanted` gets the path of each function. Its generic arguments could name any other function.
fn has_frame(stack: &[Frame], is_wanted: impl Fn(&str) -> bool) -> bool {
    let mut names = stack.iter().filter_map(|frame| frame.function.as_deref());
    names.any(|name| is_wanted(rust_path(name).as_deref().unwrap_or(name)))
}

/// The mutex for which `thread` waits, if it does.
pub(crate) fn wait(process: &Process<'_>, thread: &NativeThread, stack: &[Frame]) -> Wait {
    let locks = |function: &str| function.contains("mutex::futex::Mutex") || function.contains("futex_mutex::Mutex");
    match thread.awaited {
        Some(address) if has_frame(stack, |function| locks(function) && function.ends_with("lock_contended")) => {
            let name = process.name_of(address, stack, |line| receiver(line, &[".lock("]));
            let word = LockWord { address, size: 4, mask: u32::MAX, is_inverted: false };
            Wait::Lock(Lock { class: "mutex", name, state: Some(LockState::Owned(word)), holders: Vec::new() })
        }
        _ => Wait::Native,
    }
}

fn at_await(name: String, stack: Vec<Frame>) -> LogicalThread {
    let description = "waits in an await".to_owned();
    LogicalThread {
        name,
        stack,
        wait: Wait::Others { class: "await", name: String::new(), description },
        ..Default::default()
    }
}

fn unstarted(id: u64, is_blocking: bool, stack: Vec<Frame>) -> LogicalThread {
    let description = if is_blocking { "is queued for a thread of the blocking pool" } else { "waits to be started" };
    let wait = Wait::Others { class: "queue", name: String::new(), description: description.to_owned() };
    LogicalThread { name: format!("task {id}"), stack, wait, ..Default::default() }
}

/// The tasks whose code is in `module`. tokio's own lists differ from version to version, so this looks for their vtables.
fn tasks(process: &Process<'_>, module: &RawModule) -> Vec<LogicalThread> {
    let symbols = &process.image.symbols;
    let vtables = process.addresses_of(&process.constants_of(module), &symbols.instances(module.start, POLL));
    let headers = process.addresses_of(&process.heap(), &vtables).into_iter().map(|field| field.wrapping_sub(VTABLE));
    let read = |address, size: u64| process.number(address, 0, size.min(8) as usize);
    let stacks = if vtables.is_empty() { Vec::new() } else { process.stacks() };
    let mut lines = HashMap::new();
    let task = |header: u64| {
        let state = process.word(header, 0).filter(|state| state & IS_COMPLETE == 0)?;
        let poll = process.word(process.word(header, VTABLE)?, 0)?;
        let Some((id, stack)) = symbols.task(poll, header, &read) else {
            // A task is built on a stack, where a copy of its first state may remain.
            if state & IS_RUNNING != 0 || stacks.iter().any(|stack| stack.contains(&header)) {
                return None;
            }
            let task = symbols.unstarted_task(poll, header, &read, &mut lines)?;
            return Some((task.id, unstarted(task.id, task.is_blocking, task.stack)));
        };
        let mut task = at_await(format!("task {id}"), stack);
        if state & IS_RUNNING_OR_NOTIFIED != 0 {
            task.wait = Wait::Running;
        }
        Some((id, task))
    };
    let mut tasks: Vec<_> = headers.filter(|header| header.is_multiple_of(TASK_ALIGNMENT)).filter_map(task).collect();
    tasks.sort_by_key(|(id, _)| *id);
    tasks.into_iter().map(|(_, task)| task).collect()
}

/// `thread`, and the future for which it waits in tokio's `block_on`, if it does.
fn describe(process: &Process<'_>, thread: &NativeThread) -> Vec<LogicalThread> {
    let mut logical = process.native(thread);
    logical.wait = wait(process, thread, &logical.stack);
    let inner: Vec<Frame> = logical.stack.iter().take_while(|frame| is_system(frame)).cloned().collect();
    // The harness waits for the result of a test with a time limit, but then only prints that it is slow.
    if has_frame(&inner, |function| function.starts_with("test::") && function.contains("run_tests"))
        && has_frame(&inner, |function| function.contains("recv"))
    {
        logical.role = Role::Housekeeping;
    }
    // `block_on` also polls its future from inside tokio's module for parking.
    let is_foreign = |frame: &&Frame| frame.file.is_none() || is_system(frame) || is_dependency(frame);
    let foreign = &logical.stack[..logical.stack.iter().take_while(is_foreign).count()];
    if !has_frame(foreign, |function| function.starts_with("tokio::runtime::") && function.contains("::park")) {
        return vec![logical];
    }
    let read = |address, size: u64| process.number(address, 0, size.min(8) as usize);
    let awaits = process.image.symbols.blocked_on(&process.unwind(thread.registers, u64::MAX), &read);
    let is_worker = has_frame(&logical.stack, |function| function.contains("::multi_thread::worker::"));
    if is_worker || !awaits.is_empty() {
        logical.role = Role::Driver;
    }
    let future = (!awaits.is_empty()).then(|| at_await(format!("the future of {}", thread.name), awaits));
    std::iter::once(logical).chain(future).collect()
}

pub(crate) fn threads(process: &Process<'_>) -> Vec<LogicalThread> {
    let mut all: Vec<LogicalThread> = process.threads.iter().flat_map(|thread| describe(process, thread)).collect();
    let has_tokio = all.iter().any(|thread| has_frame(&thread.stack, |name| name.starts_with("tokio::runtime::")));
    all.extend(process.image.modules.iter().flat_map(|module| tasks(process, module)));
    if has_tokio && all.iter().all(|thread| thread.native.is_some()) {
        all.push(LogicalThread::unread_tasks(
            "relive has found no tokio task; it misses dropped ones, and those without debug information",
        ));
    } else if has_tokio && process.halted.regions().iter().any(|region| region.is_writable && !region.is_searched()) {
        all.push(LogicalThread::unread_tasks("relive does not look for tokio's tasks in mappings of over 4 GiB"));
    }
    all
}
