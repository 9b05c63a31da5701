//! Saves the ring when a process has crashed or deadlocked and the program goes on, because the ring would soon lose that.

use super::{Incident, Notice};
use relive_processes::{private_folder, procfs};
use relive_store::cutting::CutError;
use relive_store::file_store::FileStore;
use relive_store::removal::TraceFolder;
use relive_store::ring::{Ring, Stale};
use relive_trace::control::Control;
use relive_trace::control::flight::Handling;
use relive_trace::manifest::SavedFor;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// If the program ends or a signal ends the deadlock within this time, nothing more needs saving. Otherwise the ring is
/// saved beside the trace, which is reported.
const SAVE_DELAY: Duration = Duration::from_secs(1);
/// A worker that crashes again and again must not fill the disk.
const SAVES_MAX: usize = 8;
/// The ring grows while a process handles a crash signal. After this time it is saved with a notice, and turns again.
const HANDLER_TIMEOUT_US: u64 = 60_000_000;

/// Creates the folder `TRACE.N` with the smallest free number.
///
/// # Errors
/// As for `mkdir`.
pub fn create_beside(trace: &Path) -> io::Result<PathBuf> {
    let mut number = 1u32;
    loop {
        let folder = trace.with_added_extension(number.to_string());
        match private_folder::create(&folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            created => return created.map(|()| folder),
        }
    }
}

/// An incident that is not saved yet.
struct Pending {
    incident: Incident,
    since: Instant,
    /// The time at which it was noticed, as the cuts count it.
    moment: u64,
}

/// Watches for incidents.
pub(super) struct Saver {
    ring: Ring,
    cache: PathBuf,
    report: fn(&Notice),
    /// The deadlocked process that was last saved.
    deadlocked: u32,
    /// The traces that were saved, unless the user has taken them away.
    saved: Vec<PathBuf>,
    pending: Option<Pending>,
    /// Keeps the segments before a pending incident, and before a crash signal that is being handled.
    held: Option<File>,
    thread: Option<JoinHandle<()>>,
}

impl Saver {
    pub(super) fn new(ring: Ring, cache: &Path, report: fn(&Notice)) -> Self {
        Self {
            ring,
            cache: cache.to_owned(),
            report,
            deadlocked: 0,
            saved: Vec::new(),
            pending: None,
            held: None,
            thread: None,
        }
    }

    pub(super) fn poll(&mut self, control: &Control, now: u64) {
        // A process counts its crash before it leaves its handler, so this order misses none.
        let is_handling = self.poll_handlers(control, now);
        if control.flight.crashes.swap(0, SeqCst) > 0 {
            self.note(Incident::Crash, now);
        }
        if control.flight.late_failures.swap(0, SeqCst) > 0 {
            self.note(Incident::LateFailure, now);
        }
        self.poll_deadlock(control, now);
        self.report_unrecorded(control);
        if !is_handling && self.pending.is_none() {
            self.held = None;
        } else if self.held.is_none() {
            self.held = self.ring.hold().ok();
        }
        let is_free = !self.is_saving();
        if let Some(pending) = self.pending.take_if(|pending| is_free && pending.since.elapsed() >= SAVE_DELAY)
            && let Err(error) = self.start(&pending)
        {
            (self.report)(&Notice::Saved(pending.incident, Err(error.into())));
        }
    }

    /// Returns whether some process is in a handler of a crash signal.
    fn poll_handlers(&mut self, control: &Control, now: u64) -> bool {
        let mut is_handling = false;
        for entry in &control.flight.handlers {
            let handling @ Handling(1..) = Handling(entry.load(SeqCst)) else { continue };
            is_handling = true;
            let incident = if !procfs::runs_and_is_younger(handling.pid()) {
                Incident::Crash
            } else if handling.age(now) >= HANDLER_TIMEOUT_US {
                Incident::SlowHandler(handling.pid())
            } else {
                continue;
            };
            if entry.compare_exchange(handling.0, 0, SeqCst, SeqCst).is_ok() {
                self.note(incident, now);
            }
        }
        is_handling
    }

    fn poll_deadlock(&mut self, control: &Control, now: u64) {
        let pid = control.scheduler.deadlock.load(SeqCst);
        let found = (pid != 0 && pid != self.deadlocked && procfs::alive(pid)).then_some(Incident::Deadlock(pid));
        self.pending.take_if(|it| matches!(it.incident, Incident::Deadlock(_)) && Some(it.incident) != found);
        if let (Some(incident), None) = (found, &self.pending) {
            self.note(incident, now);
        }
    }

    /// One save serves all incidents until it begins. It is named after a crash if there was one.
    fn note(&mut self, incident: Incident, moment: u64) {
        let pending = self.pending.get_or_insert_with(|| Pending { incident, since: Instant::now(), moment });
        if pending.incident != Incident::Crash {
            pending.incident = incident;
        }
    }

    /// Called when the program has ended.
    pub(super) fn report_unsaved(&self, control: &Control) {
        self.report_unrecorded(control);
        let has_crashed = control.flight.crashes.load(SeqCst) > 0;
        if has_crashed || self.pending.as_ref().is_some_and(|pending| pending.incident == Incident::Crash) {
            (self.report)(&Notice::LateCrash);
        }
    }

    fn report_unrecorded(&self, control: &Control) {
        if control.flight.unrecorded_crashes.swap(0, SeqCst) > 0 {
            (self.report)(&Notice::UnrecordedCrash);
        }
    }

    fn start(&mut self, &Pending { incident, moment, .. }: &Pending) -> io::Result<()> {
        if let Incident::Deadlock(pid) = incident {
            self.deadlocked = pid;
        }
        // Even if nothing is saved, the ring must get its chance to turn between two crashes.
        let held = self.held.take();
        self.saved.retain(|folder| folder.exists());
        if self.saved.len() >= SAVES_MAX {
            (self.report)(&Notice::TooMany(incident, SAVES_MAX));
            return Ok(());
        }
        let target = create_beside(self.ring.trace())?;
        self.saved.push(target.clone());
        let (ring, cache, report) = (self.ring.clone(), self.cache.clone(), self.report);
        let reason = match incident {
            Incident::Crash | Incident::LateFailure | Incident::SlowHandler(_) => SavedFor::Crash,
            Incident::Deadlock(_) => SavedFor::Deadlock,
        };
        // A save waits for a cut, which the calling thread makes.
        self.thread = Some(thread::Builder::new().name("relive-save".to_owned()).spawn(move || {
            report(&Notice::Saved(incident, save(&ring, &cache, target, moment, reason)));
            drop(held);
        })?);
        Ok(())
    }

    pub(super) fn is_saving(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }
}

fn save(
    ring: &Ring,
    cache: &Path,
    target: PathBuf,
    moment: u64,
    reason: SavedFor,
) -> Result<(PathBuf, Option<Stale>), CutError> {
    let stale = ring.save(&target, moment, reason).inspect_err(|_| TraceFolder::created(target.clone()).discard())?;
    // A command that opens the trace reports a damaged copy.
    FileStore::of(&target, cache).take_in(&target);
    Ok((target, stale))
}
