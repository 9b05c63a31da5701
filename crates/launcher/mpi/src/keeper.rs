//! Stores the hashes of a rank's output while it runs, because Hydra kills every recorder at once when a job fails.

use super::member::{LAUNCHER_PREFIXES, has_prefix};
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch;
use relive_store::printed::Printed;
use relive_sys::linux::syscall::{futex_wait, futex_wake};
use relive_trace::control::rank::hashes;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The shortest time between two stores that the rank has not asked for. If the recorder is killed, a replay silently
/// does not compare the lines after the last store.
const PERIOD: Duration = Duration::from_secs(1);
/// Each store hashes all output again, so the next one comes this many times its duration later.
const REST_FACTOR: u32 = 50;

/// Creates the copies of the output of the rank whose trace is in `folder`. The values of the MPI launcher's variables may
/// differ between launches. Returns `None` as [`Printed::new`] does.
///
/// # Errors
/// If the copies cannot be created.
pub fn printed_by_rank(folder: &Path) -> io::Result<Option<Printed>> {
    let of_launcher = launch::own_environment().into_iter().filter(|(name, _)| has_prefix(name, &LAUNCHER_PREFIXES));
    Ok(Printed::new(folder, None)?.map(|printed| printed.of_rank(of_launcher.map(|(_, value)| value))))
}

/// The output of a rank that is being recorded.
#[derive(Debug)]
pub struct Keeper {
    shared: Arc<ControlBlock>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl Keeper {
    /// Makes the runtime copy the output, and keeps its hashes in the rank's `folder`. Returns `None` as
    /// [`Printed::new`] does.
    ///
    /// # Errors
    /// If the copies or the thread cannot be created.
    pub fn start(shared: &Arc<ControlBlock>, folder: &Path) -> io::Result<Option<Self>> {
        let Some(printed) = printed_by_rank(folder)? else { return Ok(None) };
        printed.share(&shared.control().output_copies);
        let own = Arc::clone(shared);
        shared.control().rank.output_hashes.store(hashes::KEPT, Release);
        let thread = thread::Builder::new().name("relive-output".to_owned());
        let thread = thread.spawn(move || keep(&printed, &own))?;
        Ok(Some(Self { shared: Arc::clone(shared), thread: Some(thread) }))
    }

    /// Stores the hashes for the last time. A replay expects all of them once the manifest has the rank's outcome.
    ///
    /// # Errors
    /// If they cannot be written.
    pub fn finish(mut self) -> io::Result<()> {
        self.stop(hashes::COMPLETE)
    }

    fn stop(&mut self, how: u32) -> io::Result<()> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        let state = &self.shared.control().rank.output_hashes;
        state.store(how, Release);
        futex_wake(state, i32::MAX as u32);
        thread.join().expect("hashing does not panic")
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        // The recording has failed, and nothing more is stored.
        let _ = self.stop(hashes::NOT_KEPT);
    }
}

fn keep(printed: &Printed, shared: &ControlBlock) -> io::Result<()> {
    let state = &shared.control().rank.output_hashes;
    let (mut pause, mut stored_bytes) = (PERIOD, [0; 2]);
    loop {
        futex_wait(state, hashes::KEPT, Some(pause.as_millis().try_into().unwrap_or(u32::MAX)));
        let (now, began, bytes) = (state.load(Acquire), Instant::now(), printed.lengths()?);
        match now {
            hashes::NOT_KEPT => return Ok(()),
            hashes::COMPLETE => return printed.store(),
            _ => {}
        }
        // The last store reports a failure.
        if (now == hashes::WANTED || bytes != stored_bytes) && printed.store().is_ok() {
            stored_bytes = bytes;
        }
        pause = PERIOD.max(began.elapsed() * REST_FACTOR);
        if now == hashes::WANTED && state.compare_exchange(now, hashes::KEPT, AcqRel, Relaxed).is_ok() {
            futex_wake(state, i32::MAX as u32);
        }
    }
}
