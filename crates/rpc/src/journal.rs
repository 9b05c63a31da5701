//! A processor under relive: its tape, its count of events, and in a replay its plan.
//!
//! Events are the start of the processor, admissions, ends of handlers, beginnings and ends of calls, and results of
//! primitives. Only their number is stored. relive compares it to know when a replayed processor has done everything.

use crate::check::Fields;
use crate::plan::{Plan, paced_mark};
use crate::task::Task;
use crate::{Error, lock};
use relive_interface::{Interface, LogRpcEvent, Mode, Recorded, Rpc, RpcEvent, RpcExtension, Slice, Tape};
use relive_tape::rpc::{Check, Encoder, Note, Record, RequestId, TaskId};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Display;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

pub(crate) struct Journal {
    pub(crate) name: &'static str,
    /// What the recording holds, if this is a replay.
    pub(crate) plan: Option<Plan>,
    runtime: &'static Rpc,
    extension: &'static RpcExtension,
    /// Present if this replay collects an event log for the timeline.
    event_log: Option<LogRpcEvent>,
    writer: Mutex<Writer>,
    /// Tasks that the replay has started and that must end before the processor does.
    background: AtomicUsize,
    /// In a replay: the tasks of [`crate::spawn`] that are running.
    pub(crate) spawned: Mutex<HashMap<TaskId, Arc<Task>>>,
}

pub(crate) struct Writer {
    tape: Tape,
    encoder: Encoder,
    /// The size of the records on the tape, and the records that are about to follow.
    length: usize,
    bytes: Vec<u8>,
    pub(crate) fields: Fields,
    events: u64,
    peers: BTreeSet<String>,
    has_paced_mark: bool,
    /// In a replay: replies that have not yet reached the point where they broke off for their callers.
    owed_replies: usize,
    /// In a replay: what each entry point or call waits for.
    waits: BTreeMap<String, String>,
}

// SAFETY: the runtime lets any thread use a tape, as long as the calls do not overlap.
unsafe impl Send for Writer {}

impl Writer {
    /// Encodes a record, and returns the offset of its end.
    pub(crate) fn encode(&mut self, record: &Record) -> usize {
        self.encoder.encode(record, &mut self.bytes);
        self.length + self.bytes.len()
    }

    /// Encodes an admission, which is an event, or without an entry point a [`Record::Answered`].
    pub(crate) fn exchange(&mut self, entry: Option<&str>, method: &str, request: &RequestId) {
        self.events += u64::from(entry.is_some());
        self.encoder.admission(entry.unwrap_or_default(), method, request, &mut self.bytes);
    }
}

impl Journal {
    /// Opens the processor's tape. Returns `None` unless relive runs the program at the library level.
    pub(crate) fn open(name: &str) -> Result<Option<&'static Self>, Error> {
        let Some(&Interface { mode, rpc: Some(runtime), .. }) = relive_interface::runtime() else { return Ok(None) };
        let extension = relive_interface::rpc_extension().ok_or(Error::OldRelive)?;
        // SAFETY: the name outlives the call.
        let tape = unsafe { (runtime.open)(Slice::new(name.as_bytes())) };
        let is_checked = !(extension.allows_other_data)();
        let plan = (mode == Mode::Replay).then(|| Plan::new(name, &recorded_processors(runtime), is_checked));
        let writer = Writer {
            tape,
            encoder: Encoder::default(),
            length: 0,
            bytes: Vec::new(),
            fields: Fields::default(),
            events: 0,
            peers: BTreeSet::new(),
            has_paced_mark: false,
            owed_replies: plan.as_ref().map_or(0, |plan| plan.cut_replies.len()),
            waits: BTreeMap::new(),
        };
        let (name, event_log) = (name.to_owned().leak(), relive_interface::rpc_event_log());
        let journal = Self {
            name,
            plan,
            runtime,
            extension,
            event_log,
            writer: Mutex::new(writer),
            background: 0.into(),
            spawned: Mutex::default(),
        };
        journal.event(Some(&Record::Check(Check::Begin)));
        // Handlers and calls may outlive the `Processor`, and the tape lasts until the process ends.
        Ok(Some(Box::leak(Box::new(journal))))
    }

    /// Lets `change` encode records and count events, and passes both to the runtime.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Writer) -> T) -> T {
        let mut writer = lock(&self.writer);
        writer.bytes.clear();
        let result = change(&mut writer);
        // A processor that is killed in the replay must first have sent what its callers had received.
        let last = self.plan.as_ref().filter(|_| writer.owed_replies > 0).map(|plan| plan.events.saturating_sub(1));
        let events = writer.events.min(last.unwrap_or(u64::MAX));
        // SAFETY: the tape is open, the lock keeps calls apart, and the bytes outlive the call.
        unsafe { (self.runtime.append)(writer.tape, Slice::new(&writer.bytes), events) };
        writer.length += writer.bytes.len();
        result
    }

    /// The writer, for changes that append nothing.
    pub(crate) fn writer(&self) -> MutexGuard<'_, Writer> {
        lock(&self.writer)
    }

    /// Replaces a field that an earlier [`Journal::update`] has appended.
    pub(crate) fn overwrite(&self, writer: &mut Writer, offset: usize, bytes: &[u8]) {
        // SAFETY: as in `update`.
        unsafe { (self.extension.overwrite)(writer.tape, offset, Slice::new(bytes)) };
    }

    /// Whether this replay accepts messages that differ from the recording.
    pub(crate) fn allows_other_data(&self) -> bool {
        (self.extension.allows_other_data)()
    }

    pub(crate) fn count_event(&self) {
        self.event(None);
    }

    /// Counts an event, and stores `record` with it unless this is a replay.
    pub(crate) fn event(&self, record: Option<&Record>) {
        self.update(|writer| {
            writer.events += 1;
            if let Some(record) = record.filter(|_| self.plan.is_none()) {
                let has_point = matches!(record, Record::Note(_, Note::TimedOut { .. } | Note::Cancelled { .. }));
                if has_point && !std::mem::replace(&mut writer.has_paced_mark, true) {
                    writer.encode(&Record::Note(paced_mark(), Note::Value(Vec::new())));
                }
                writer.encoder.encode(record, &mut writer.bytes);
            }
        });
    }

    /// Whether incoming bodies are [`crate::paced`]. That matters only to a tape with points.
    pub(crate) fn is_paced(&self) -> bool {
        self.plan.as_ref().is_none_or(|plan| plan.is_paced)
    }

    /// Stores a record that is no event, unless this is a replay.
    pub(crate) fn store(&self, record: &Record) {
        if self.plan.is_none() {
            self.update(|writer| writer.encoder.encode(record, &mut writer.bytes));
        }
    }

    /// Records once that the processor with this name has replied.
    pub(crate) fn meet(&self, peer: &str) {
        let mut writer = lock(&self.writer);
        if !writer.peers.contains(peer) {
            writer.peers.insert(peer.to_owned());
            drop(writer);
            self.store(&Record::Peer(peer.to_owned()));
        }
    }

    pub(crate) fn events(&self) -> u64 {
        lock(&self.writer).events
    }

    /// One of the plan's cut replies has been sent far enough.
    pub(crate) fn settle_reply(&self) {
        self.update(|writer| writer.owed_replies = writer.owed_replies.saturating_sub(1));
    }

    /// Says what `subject` waits for, if anything. relive prints it if the replay stalls.
    pub(crate) fn describe_wait(&self, subject: &str, wait: Option<String>) {
        let mut writer = lock(&self.writer);
        match wait {
            Some(wait) => writer.waits.insert(subject.to_owned(), wait),
            None => writer.waits.remove(subject),
        };
        let text = writer.waits.values().take(3).map(String::as_str).collect::<Vec<_>>().join("; ");
        // SAFETY: as in `update`.
        unsafe { (self.runtime.describe_wait)(writer.tape, Slice::new(text.as_bytes())) };
    }

    /// Describes an event for the timeline, if one is wanted. `texts` are as [`LogRpcEvent`] defines them.
    pub(crate) fn log(&self, event: RpcEvent, texts: std::fmt::Arguments<'_>) {
        if let Some(log) = self.event_log {
            let (texts, writer) = (texts.to_string(), lock(&self.writer));
            // SAFETY: as in `update`.
            unsafe { log(writer.tape, event, Slice::new(texts.as_bytes())) };
        }
    }

    /// Whether the timeline should show what a call does now. It should not once a processor that was killed has run past
    /// the end of its tape, because `relive locks` looks for the calls that were open there.
    pub(crate) fn logs_calls(&self) -> bool {
        self.event_log.is_some() && self.plan.as_ref().is_some_and(|plan| self.events() < plan.events)
    }

    /// Tells the user of a difference that does not end the replay.
    pub(crate) fn warn(&self, what: impl Display) {
        let text = format!("processor `{}`: {what}", self.name);
        // SAFETY: the text outlives the call.
        unsafe { (self.extension.warn)(Slice::new(text.as_bytes())) };
    }

    /// Ends the replay.
    pub(crate) fn diverge(&self, what: impl Display) -> ! {
        let text = format!("processor `{}`: {what}", self.name);
        // SAFETY: the text outlives the call.
        unsafe { (self.runtime.diverge)(Slice::new(text.as_bytes())) }
    }

    /// Runs `work` in a task that [`Journal::catch_up`] waits for.
    pub(crate) fn in_background(
        &'static self,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> tokio::task::JoinHandle<()> {
        struct Counted(&'static AtomicUsize);
        impl Drop for Counted {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Release);
            }
        }
        self.background.fetch_add(1, Ordering::Relaxed);
        let counted = Counted(&self.background);
        tokio::spawn(async move {
            let _counted = counted;
            work.await;
        })
    }

    /// Blocks until the replay has done `events` events and its background tasks have ended. The watchdog of relive
    /// ends the wait if that never happens.
    pub(crate) fn catch_up(&self, events: u64) {
        let is_behind = || self.events() < events || self.background.load(Ordering::Acquire) > 0;
        if is_behind() && has_workers() {
            self.describe_wait(
                "",
                Some("the main task has ended, but other tasks have recorded events left".to_owned()),
            );
            tokio::task::block_in_place(|| {
                while is_behind() {
                    // The time between polls affects only speed.
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
            self.describe_wait("", None);
        }
    }
}

/// Whether tasks go on while the calling thread blocks.
pub(crate) fn has_workers() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

fn recorded_processors(runtime: &Rpc) -> Vec<crate::plan::Recording> {
    let describe = |index| {
        let mut it = Recorded { name: Slice::new(&[]), records: Slice::new(&[]), events: 0, has_exited: false };
        // SAFETY: the runtime fills in slices that stay valid until the process ends.
        unsafe {
            (runtime.recorded)(index, &mut it).then(|| crate::plan::Recording {
                name: String::from_utf8_lossy(it.name.get()).into_owned(),
                records: it.records.get(),
                events: it.events,
                has_exited: it.has_exited,
            })
        }
    };
    (0..).map_while(describe).collect()
}
