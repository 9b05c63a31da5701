//! Saves the ring when a process has crashed or deadlocked and the program goes on, because the ring would soon lose that.

use super::{Incident, Notice};
use relive_host::{private_folder, procfs};
use relive_store::cutting::CutError;
use relive_store::file_store::FileStore;
use relive_store::ring::Ring;
use relive_trace::control::Control;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// If the program ends or a signal ends the deadlock within this time, nothing more needs saving.
const SAVE_DELAY: Duration = Duration::from_secs(1);
/// A worker that crashes again and again must not fill the disk.
const SAVES_MAX: u32 = 8;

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
    /// Keeps the segments before it.
    held: Option<File>,
}

/// Watches for incidents.
pub(super) struct Saver {
    ring: Ring,
    cache: PathBuf,
    report: fn(&Notice),
    /// The number of crashes, and the deadlocked process, that were last saved.
    crashes: u32,
    deadlocked: u32,
    saves: u32,
    pending: Option<Pending>,
    thread: Option<JoinHandle<()>>,
}

impl Saver {
    pub(super) fn new(ring: Ring, cache: &Path, report: fn(&Notice)) -> Self {
        Self { ring, cache: cache.to_owned(), report, crashes: 0, deadlocked: 0, saves: 0, pending: None, thread: None }
    }

    pub(super) fn poll(&mut self, control: &Control) {
        let crashes = control.flight.crashes.load(SeqCst);
        let incident = match control.scheduler.deadlock.load(SeqCst) {
            _ if self.saves == SAVES_MAX => None,
            _ if crashes != self.crashes => Some(Incident::Crash),
            pid @ 1.. if pid != self.deadlocked && procfs::alive(pid) => Some(Incident::Deadlock(pid)),
            _ => None,
        };
        if self.pending.as_ref().map(|pending| pending.incident) != incident {
            self.pending =
                incident.map(|incident| Pending { incident, since: Instant::now(), held: self.ring.hold().ok() });
        }
        let is_free = self.thread.as_ref().is_none_or(JoinHandle::is_finished);
        let Some(Pending { incident, held, .. }) =
            self.pending.take_if(|pending| is_free && pending.since.elapsed() >= SAVE_DELAY)
        else {
            return;
        };
        self.saves += 1;
        match incident {
            Incident::Crash => self.crashes = crashes,
            Incident::Deadlock(pid) => self.deadlocked = pid,
        }
        let (ring, cache, report) = (self.ring.clone(), self.cache.clone(), self.report);
        // A save waits for a cut, which the calling thread makes.
        let started = thread::Builder::new().name("relive-save".to_owned()).spawn(move || {
            report(&Notice::Saved(incident, save(&ring, &cache)));
            drop(held);
        });
        self.thread = started.map_err(|error| report(&Notice::Saved(incident, Err(error.into())))).ok();
    }

    /// Waits for a save that has begun.
    pub(super) fn finish(self) {
        if let Some(thread) = self.thread {
            let _ = thread.join();
        }
    }
}

fn save(ring: &Ring, cache: &Path) -> Result<PathBuf, CutError> {
    let target = create_beside(ring.trace())?;
    ring.save(&target).inspect_err(|_| _ = fs::remove_dir_all(&target))?;
    // A command that opens the trace reports a damaged copy.
    FileStore::of(&target, cache).take_in(&target);
    Ok(target)
}
