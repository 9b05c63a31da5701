//! Says which of Python's locks is behind the native wait of a thread.

use super::Runtime;
use crate::process::{NativeThread, Process, receiver};
use crate::{Claim, Holder, Lock, LockState, LockWord, Wait, rust};
use relive_debuginfo::frames::{is_system, source_line};
use relive_debuginfo::names::{Frame, base_name};

/// How far the fields of the interpreter lock lie before the condition variable on which threads wait for it.
const HOLDER_BEFORE_CONDITION: u64 = 24;
const LOCKED_BEFORE_CONDITION: u64 = 16;
/// In these functions of `threading`, a thread waits for a lock that only serves as a signal.
const SIGNALLED: [&str; 4] = ["wait", "join", "_wait_for_tstate_lock", "_shutdown"];
/// A thread parks for a `PyMutex` on a semaphore that lies within this distance of its stack pointer.
const PARKED_BYTES: u64 = 4096;

/// The lock that `line` takes, if it names only one.
fn lock_in(line: &str) -> Option<&str> {
    let managed = line.strip_prefix("with ").and_then(|rest| rest.split_once(':')).map(|(managed, _)| managed);
    receiver(line, &[".acquire("]).or(managed.filter(|managed| !managed.contains([',', ' ', '('])))
}

/// Python's own frames have no module.
fn is_python(frame: &Frame) -> bool {
    frame.module.is_none() && frame.file.is_some()
}

impl Runtime {
    fn interpreter_lock(&self, process: &Process<'_>, condition: u64) -> Option<Wait> {
        if !self.state.contains(&condition) {
            return None;
        }
        let holder = process.word(condition.checked_sub(HOLDER_BEFORE_CONDITION)?, 0)?;
        let holder = process.threads.iter().find(|thread| self.state_of(process, thread) == Some(holder))?;
        if process.number(condition - LOCKED_BEFORE_CONDITION, 0, 4)? != 1 {
            return Some(Wait::Running);
        }
        let holders = vec![Holder::named(holder.name.clone(), Claim::Owns)];
        Some(Wait::Lock(Lock { class: "interpreter lock", name: "GIL".to_owned(), state: None, holders }))
    }

    pub(super) fn wait(&self, process: &Process<'_>, thread: &NativeThread, stack: &[Frame]) -> Wait {
        let Some(awaited) = thread.awaited else { return Wait::Native };
        if let Some(wait) = self.interpreter_lock(process, awaited) {
            return wait;
        }
        let native = stack.iter().take_while(|frame| !is_python(frame));
        let caller = native.clone().find(|frame| !relive_debuginfo::frames::is_system_module(frame));
        let Some(innermost) = stack.iter().find(|frame| is_python(frame)) else {
            return rust::wait(process, thread, stack);
        };
        if caller.is_none_or(|frame| frame.module.as_deref() != Some(&self.module)) || thread.is_timed {
            return rust::wait(process, thread, stack);
        }
        let function = innermost.function.as_deref().unwrap_or_default();
        if innermost.file.as_deref().map(base_name) == Some("threading.py") && SIGNALLED.contains(&function) {
            let called = stack.iter().take_while(|frame| is_system(frame)).filter(|frame| is_python(frame));
            let called = called
                .filter(|frame| !matches!(frame.function.as_deref(), Some("run" | "_bootstrap" | "_bootstrap_inner")));
            return Wait::in_call(called.last().map_or_default(qualified));
        }
        // `SimpleQueue` is written in C, so it has no frame. Its lock only serves as a signal too.
        if let Some(line) = source_line(innermost)
            && !line.starts_with("with ")
            && !line.contains(".acquire(")
            && let Some(queue) = receiver(&line, &[".get("])
        {
            return Wait::in_call(format!("{queue}.get"));
        }
        // The record of a parked thread has the address of the mutex just before its semaphore.
        let parked_for = process.word(awaited.wrapping_sub(8), 0);
        let word = match parked_for {
            Some(address) if awaited.wrapping_sub(thread.stack_pointer()) < PARKED_BYTES => {
                LockWord { address, size: 1, mask: 1, is_inverted: false }
            }
            _ => LockWord { address: awaited, size: 4, mask: u32::MAX, is_inverted: true },
        };
        let name = process.name_of(word.address, stack, lock_in);
        Wait::Lock(Lock { class: "lock", name, state: Some(LockState::Unowned(word)), holders: Vec::new() })
    }
}

/// Such as `queue.get`.
fn qualified(frame: &Frame) -> String {
    let module = base_name(frame.file.as_deref().unwrap_or_default()).trim_end_matches(".py");
    format!("{module}.{}", frame.function.as_deref().unwrap_or_default())
}
