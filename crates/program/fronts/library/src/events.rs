//! The functions of the interface for shared objects and values: one set that records, and one that replays.

use crate::crew::State;
use crate::thread::{self, Reader, Thread};
use crate::{control, event_log, process, rpc};
use core::fmt;
use relive_interface::{Access, Interface, Mode, NOT_READY, Object};
use relive_tape::access::{self, Record, Value};
use relive_tape::control::slot;
use relive_tape::header::Ending;

pub(crate) static RECORD: Interface = Interface {
    mode: Mode::Record,
    enter: record_enter,
    exit: record_exit,
    poll_begin: record_poll_begin,
    poll_enter: record_poll_enter,
    poll_end: record_poll_end,
    value: record_value,
    rpc: Some(&rpc::FUNCTIONS),
};

pub(crate) static REPLAY: Interface = Interface {
    mode: Mode::Replay,
    enter: replay_enter,
    exit: replay_exit,
    poll_begin: replay_poll_begin,
    poll_enter: replay_poll_enter,
    poll_end: replay_poll_end,
    value: replay_value,
    rpc: Some(&rpc::FUNCTIONS),
};

/// A replay that writes an event log.
pub(crate) static LOGGED_REPLAY: Interface =
    Interface { enter: logged_enter::<false>, exit: logged_exit, poll_enter: logged_enter::<true>, ..REPLAY };

extern "C" fn logged_enter<const IS_POLL: bool>(object: &Object, access: Access) {
    event_log::request(object, access);
    enter_recorded(object, access, IS_POLL);
    event_log::entered(object, access);
}

extern "C" fn logged_exit(object: &Object, access: Access) {
    event_log::exits(object);
    replay_exit(object, access);
}

#[inline]
fn append(record: Record<'_>, extra_bytes: usize) {
    let Ok(mut writer) = thread::with_tape().writer.try_borrow_mut() else {
        control::get().refuse(format_args!(
            "a signal handler uses a shared object while its thread does; use it outside the handler"
        ))
    };
    if let Some(writer) = &mut *writer {
        writer.append(access::BYTES_MAX + extra_bytes, |room| {
            let mut length = 0;
            record.encode(|byte| {
                room[length] = byte;
                length += 1;
            });
            length
        });
    }
}

/// The record is on the tape before the thread touches the data, so a crash inside the access replays too.
#[inline]
fn append_access(state: &State, access: Access, polled: Option<u64>) {
    let seen = state.seen();
    let readers = (access == Access::Write).then_some(seen.readers);
    append(Record::Access(access::Access { version: seen.version, readers, polled }), 0);
}

extern "C" fn record_enter(object: &Object, access: Access) {
    State::of(object).acquire(access);
    append_access(State::of(object), access, None);
}

extern "C" fn record_exit(object: &Object, access: Access) {
    State::of(object).complete(access);
    State::of(object).release(access);
}

extern "C" fn record_poll_begin(_count: usize) -> usize {
    0
}

extern "C" fn record_poll_enter(object: &Object, access: Access) {
    State::of(object).acquire(access);
}

extern "C" fn record_poll_end(object: &Object, access: Access, index: usize) {
    if index == NOT_READY {
        State::of(object).release(access);
    } else {
        append_access(State::of(object), access, Some(index as u64));
    }
}

unsafe extern "C" fn record_value(bytes: *mut u8, length: usize) {
    // SAFETY: the caller passes `length` bytes.
    let bytes = if length == 0 { &[] } else { unsafe { core::slice::from_raw_parts(bytes, length) } };
    append(Record::Value(Value::new(bytes)), length);
}

/// The calling thread's next record, not yet consumed.
struct Next {
    thread: &'static Thread,
    reader: Reader,
    record: Record<'static>,
    rest: &'static [u8],
}

impl Next {
    /// Does not return if the tape has ended.
    #[inline]
    fn get() -> Self {
        let thread = thread::with_tape();
        if let Some(reader) = thread.reader.get() {
            let mut rest = reader.rest;
            if let Ok(record) = Record::decode(&mut rest) {
                return Self { thread, reader, record, rest };
            }
        }
        past_the_end(thread)
    }

    #[inline]
    fn consume(self) {
        let done = self.reader.done + 1;
        self.thread.reader.set(Some(Reader { rest: self.rest, done, ..self.reader }));
        self.reader.slot.set(slot::DONE, done);
    }

    fn diverge(&self, found: fmt::Arguments<'_>) -> ! {
        let (id, event, record) = (self.reader.slot.get(slot::ID), self.reader.done, self.record);
        control::get().diverge(id, format_args!("event {event} was {record} in the recording, but {found}"))
    }
}

/// Handles an event after the end of the thread's tape. In the recording, the end of the process may have interrupted
/// the thread here; in that case the thread waits for that end again.
#[cold]
fn past_the_end(thread: &Thread) -> ! {
    let control = control::get();
    let Some(process) = process::opened().and_then(|process| process.slot) else {
        control.diverge(0, format_args!("a process that had no events in the recording uses a shared object"))
    };
    let name = thread.name.get().text;
    let name = name.as_str();
    let _waiting = match thread.reader.get() {
        Some(Reader { slot, done, .. }) if slot.recorded_ending() != Ending::Unknown => {
            control.diverge(thread.id(), format_args!("goes on after its {done} recorded events"))
        }
        Some(Reader { slot, done, .. }) => slot.waiting(format_args!("goes on after its {done} recorded events")),
        _ => process.waiting(format_args!("thread {name} has an event, but had none in the recording")),
    };
    loop {
        // The wait has no limit: the watchdog reports it and ends the replay.
        control.pause(200);
    }
}

#[inline]
fn enter_recorded(object: &Object, access: Access, is_poll: bool) {
    let next = Next::get();
    let recorded = match next.record {
        Record::Access(it) if it.readers.is_some() == (access == Access::Write) && it.polled.is_some() == is_poll => it,
        _ => {
            let (poll, kind) =
                (if is_poll { "polling " } else { "" }, if access == Access::Write { "write" } else { "read" });
            next.diverge(format_args!("is a {poll}{kind} now"))
        }
    };
    let state = State::of(object);
    let is_turn = |seen: crate::crew::Seen| {
        seen.version == recorded.version && recorded.readers.is_none_or(|readers| readers == seen.readers)
    };
    if !is_turn(state.seen()) {
        await_turn(&next, state, recorded);
        let seen = state.seen();
        if !is_turn(seen) {
            next.diverge(format_args!("the object is already at version {} with {} reads", seen.version, seen.readers));
        }
    }
    next.consume();
}

#[cold]
fn await_turn(next: &Next, state: &State, recorded: access::Access) {
    let mut waiting = None;
    while !state.await_turn(recorded.version, recorded.readers.unwrap_or(0), 100) {
        let (seen, event, record) = (state.seen(), next.reader.done, next.record);
        waiting = Some(next.reader.slot.waiting(format_args!(
            "event {event}, {record}, waits for its turn: the object is at version {} with {} reads",
            seen.version, seen.readers
        )));
        control::get().exit_if_orphaned();
    }
    drop(waiting);
}

extern "C" fn replay_enter(object: &Object, access: Access) {
    enter_recorded(object, access, false);
}

extern "C" fn replay_exit(object: &Object, access: Access) {
    State::of(object).complete(access);
    State::of(object).notify();
}

extern "C" fn replay_poll_begin(count: usize) -> usize {
    let next = Next::get();
    match next.record {
        Record::Access(access::Access { polled: Some(index), .. }) if index < count as u64 => index as usize,
        _ => next.diverge(format_args!("is a poll of {count} objects now")),
    }
}

extern "C" fn replay_poll_enter(object: &Object, access: Access) {
    enter_recorded(object, access, true);
}

extern "C" fn replay_poll_end(_object: &Object, _access: Access, index: usize) {
    if index == NOT_READY {
        let text = format_args!("polls an object that was ready at this version in the recording, but is not now");
        control::get().diverge(thread::with_tape().id(), text);
    }
}

unsafe extern "C" fn replay_value(bytes: *mut u8, length: usize) {
    let next = Next::get();
    match next.record {
        // SAFETY: the caller passes `length` writable bytes.
        Record::Value(value) if value.bytes().len() == length => unsafe {
            bytes.copy_from(value.bytes().as_ptr(), length);
        },
        _ => next.diverge(format_args!("is a value of {length} bytes now")),
    }
    next.consume();
}
