//! Writes the event log of a replay for threads and shared objects, from which the launcher builds the history graph.
//!
//! A thread's work is its CPU time, without that of the replay's own waits.

use crate::crew::State;
use crate::thread::{self, Name, Thread};
use crate::{control, libc, process};
use core::cell::{Cell, RefCell};
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_eventlog::{LogFile, Op, Record, Writer, flag, ticks};
use relive_interface::{Access, Object};
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::maps;
use relive_tape::hash;
use relive_tape::header::Kind;

const FRAMES_MAX: usize = 24;

/// The hashes of the backtraces that the process has logged lately.
static SITES: [AtomicU64; 4096] = [const { AtomicU64::new(0) }; 4096];
/// A hash of the code mappings that it has logged last.
static MODULES: AtomicU64 = AtomicU64::new(0);

/// The log of one thread.
pub(crate) struct Log {
    file: LogFile<'static>,
    writer: Writer,
    /// The thread's CPU time when it last went back to the program.
    resumed_ns: u64,
    /// The site of its last request.
    site: u64,
    /// Pages that it has used lately, and what identifies each among processes; 0 for a private one.
    pages: [(usize, u64); 64],
    has_other_processes: bool,
}

/// A thread's log, once that is known to be wanted.
#[derive(Default)]
pub(crate) struct Slot {
    is_known: Cell<bool>,
    log: RefCell<Option<Log>>,
}

impl Slot {
    /// Forgets the log of the parent in a fork child.
    pub(crate) fn reset(&self) {
        self.is_known.set(false);
        if let Ok(mut log) = self.log.try_borrow_mut() {
            *log = None;
        }
    }
}

/// The writer of the thread with this name. Those of RPC processors are small numbers.
fn writer_of(name: &Name) -> u32 {
    process::tape_id(Kind::Thread, name.path) as u32 | 1 << 31
}

/// Runs `write` if the calling thread has a log, with the ticks that it has worked since the last time.
#[inline]
fn with_log(write: impl FnOnce(&mut Log, u64)) {
    let Some(thread) = thread::current() else { return };
    let Ok(mut log) = thread.event_log.log.try_borrow_mut() else { return };
    if process::is_started() && !thread.event_log.is_known.replace(true) {
        *log = Log::open(thread);
    }
    if let Some(log) = &mut *log {
        let worked_ns = libc::thread_time_ns().saturating_sub(log.resumed_ns);
        write(log, (u128::from(worked_ns) * u128::from(log.file.ticks_per_ms()) / 1_000_000) as u64);
        log.resumed_ns = libc::thread_time_ns();
    }
}

impl Log {
    #[cold]
    fn open(thread: &Thread) -> Option<Self> {
        let name = thread.name.get();
        let mut log = Self {
            file: LogFile::open(control::get().event_log()?)?,
            writer: Writer::new(writer_of(&name)),
            resumed_ns: 0,
            site: 0,
            pages: [(0, 0); 64],
            has_other_processes: control::get().slots().filter(|slot| slot.is(Kind::Process)).count() > 1,
        };
        let payload = name.text.as_str().as_bytes();
        log.append(Record { object: process::id(), key: libc::pthread_self(), payload, ..Record::new(Op::Start) });
        Some(log)
    }

    fn append(&mut self, record: Record<'_>) {
        self.writer.append(&self.file, &Record { stamp: ticks(), ..record });
    }

    /// The number of the calling thread's present site. Logs the site if it is new.
    fn find_site(&mut self) -> u64 {
        let mut frames = [[0; 8]; FRAMES_MAX];
        let payload = libc::return_addresses(&mut frames).as_flattened();
        let site = hash(process::id(), payload) | 1;
        if SITES[(site >> 1) as usize % SITES.len()].swap(site, Relaxed) != site {
            self.append_modules();
            self.append(Record { site, payload, ..Record::new(Op::Backtrace) });
        }
        site
    }

    fn append_modules(&mut self) {
        let mut all = process::id();
        maps::each_file_of_code(|range, _, _| all = hash(all, &range.start.to_le_bytes()));
        if MODULES.swap(all, Relaxed) == all {
            return;
        }
        maps::each_file_of_code(|range, offset, path| {
            // Reports leave out the frames of unknown modules, and so those of this runtime.
            if !range.contains(&(writer_of as *const () as usize)) {
                let payload = path.strip_suffix(&[0]).unwrap_or(path);
                self.append(Record {
                    object: range.start as u64,
                    key: range.end as u64,
                    detail: offset as u64,
                    payload,
                    ..Record::new(Op::Module)
                });
            }
        });
    }

    fn record_of(&mut self, op: Op, object: &Object) -> Record<'static> {
        let address = core::ptr::from_ref(object).addr();
        let (page, identity) = &mut self.pages[address / PAGE % 64];
        if self.has_other_processes && core::mem::replace(page, address / PAGE) != *page {
            *identity = maps::identity(*page * PAGE).unwrap_or(0);
        }
        let key = if *identity == 0 { 0 } else { hash(*identity, &(address % PAGE).to_le_bytes()) };
        Record { object: address as u64, key, site: self.site, detail: flag::SHARED_OBJECT, ..Record::new(op) }
    }
}

fn op_of(access: Access) -> Op {
    if access == Access::Write { Op::WriteLock } else { Op::ReadLock }
}

/// The thread asks for an access.
pub(crate) fn request(object: &Object, access: Access) {
    with_log(|log, work| {
        log.site = log.find_site();
        let record = log.record_of(op_of(access), object);
        log.append(Record { is_request: true, work, ..record });
    });
}

/// It has got the access.
pub(crate) fn entered(object: &Object, access: Access) {
    with_log(|log, _| {
        let mut record = log.record_of(op_of(access), object);
        let seen = State::of(object).seen();
        if access == Access::Write && seen.version == 0 && seen.readers == 0 {
            record.detail |= flag::FRESH;
        }
        log.append(record);
    });
}

/// It is about to let other threads in.
pub(crate) fn exits(object: &Object) {
    with_log(|log, work| {
        log.site = log.find_site();
        let record = log.record_of(Op::Unlock, object);
        log.append(Record { work, ..record });
    });
}

/// It is about to create a thread or a process.
pub(crate) fn creates(child: &Name) {
    with_log(|log, work| {
        let site = log.find_site();
        log.append(Record { work, site, object: writer_of(child).into(), ..Record::new(Op::Create) });
    });
}

/// It has started. Another thread may wait for it before its first event.
pub(crate) fn starts() {
    with_log(|_, _| {});
}

/// It begins to wait for the thread with this `pthread_t`, or has joined it.
pub(crate) fn joins(key: u64, is_request: bool) {
    with_log(|log, work| {
        let site = log.find_site();
        log.append(Record { is_request, work, site, key, ..Record::new(Op::Join) });
    });
}

/// It ends, with [`Op::Finish`] or [`Op::Exit`].
pub(crate) fn ends(op: Op) {
    with_log(|log, work| {
        log.append(Record { work, ..Record::new(op) });
        log.writer.close();
    });
}
