//! The launcher's service thread. It grows the data files of running processes, answers their queries, frees the slots
//! of dead processes, and raises an alarm when a replay diverges or a limit is reached.
//!
//! The thread sleeps on the `doorbell` futex of the control block. It is separate from the thread that waits for the
//! program, because a process is blocked until its file has grown.
#![deny(unsafe_code)]

pub mod control_block;
mod debug_info;
mod disk_space;
pub mod fd_server;
pub mod limits;
pub mod scan_cache;

use control_block::ControlBlock;
use relive_binaries::liveness;
use relive_binaries::ordered_accesses::Declared;
use relive_processes::procfs;
use relive_store::data_file::{self, Series};
use relive_sys::linux::constants::errno::EIO;
use relive_trace::control::{IN_USE, ProcessSlot, claim, disk};
use rustix::event::{EventfdFlags, eventfd};
use rustix::thread::futex;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How often the slots are checked for dead processes, however often the thread is woken. A slot that is seen dead
/// twice in a row is freed.
const DEAD_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A running service; stops when dropped.
#[derive(Debug)]
pub struct Service {
    work: Arc<Work>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Work {
    shared: Arc<ControlBlock>,
    folder: PathBuf,
    series: Series,
    stop: AtomicBool,
    refused: AtomicBool,
    alarm: OwnedFd,
    declared: Option<Declared>,
    disk_space: OnceLock<disk_space::DiskSpace>,
}

impl Service {
    /// Starts serving the processes that map `shared`. Their data files are in `folder`. `declared` answers their
    /// queries for DWARF-declared atomic accesses.
    ///
    /// # Errors
    /// Any error from creating the thread or its eventfd.
    pub fn start(
        shared: Arc<ControlBlock>,
        folder: PathBuf,
        series: Series,
        declared: Option<Declared>,
    ) -> io::Result<Self> {
        let alarm = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let work = Arc::new(Work {
            shared,
            folder,
            series,
            stop: AtomicBool::new(false),
            refused: AtomicBool::new(false),
            alarm,
            declared,
            disk_space: OnceLock::new(),
        });
        let body = Arc::clone(&work);
        let thread = thread::Builder::new().name("relive-service".to_owned()).spawn(move || body.run())?;
        Ok(Self { work, thread: Some(thread) })
    }

    /// Makes the service free the reserved space of ended processes, and compress finished data if `compresses`.
    pub fn save_space(&self, compresses: bool) {
        match disk_space::DiskSpace::start(Arc::clone(&self.work.shared), self.work.folder.clone(), compresses) {
            Ok(thread) => _ = self.work.disk_space.set(thread),
            Err(error) => log::debug!("the trace is compressed only at its end: {error}"),
        }
    }

    /// Whether some process did not get the disk space that it asked for.
    pub fn refused(&self) -> bool {
        self.work.refused.load(Acquire)
    }

    /// Returns a descriptor that becomes readable once a process has reported a divergence or the recording has reached
    /// a limit.
    pub fn alarm(&self) -> BorrowedFd<'_> {
        self.work.alarm.as_fd()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.work.stop.store(true, Release);
        let doorbell = &self.work.shared.control().doorbell;
        doorbell.fetch_add(1, AcqRel);
        let _ = futex::wake(doorbell, futex::Flags::empty(), i32::MAX as u32);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Work {
    fn run(&self) {
        let control = self.shared.control();
        let mut suspects = vec![0; control.processes.len()];
        let (mut alarmed, mut checked, mut answers) = (false, Instant::now(), Vec::new());
        loop {
            // Read the doorbell before the slots. A request posted after the scan then changes the futex word, so the
            // wait returns at once.
            let seen = control.doorbell.load(Acquire);
            for slot in &control.processes {
                if slot.state.load(Acquire) == IN_USE {
                    self.answer(slot);
                }
            }
            liveness::answer(&control.liveness, |pid| self.shared.is_mapped_by(pid));
            // The answer opens a file that the program names, and changes the manifest.
            if !self.shared.is_replay() {
                answers.extend(debug_info::answer(&self.shared, self.declared.as_ref(), &self.folder));
            }
            let should_alarm =
                control.divergence.claimed.load(Acquire) == claim::COMPLETE || limits::is_reached(control);
            if !alarmed && should_alarm {
                alarmed = rustix::io::write(&self.alarm, &1u64.to_ne_bytes()).is_ok();
            }
            if self.stop.load(Acquire) {
                return answers.into_iter().for_each(|answer: JoinHandle<()>| _ = answer.join());
            }
            let left = DEAD_CHECK_INTERVAL.saturating_sub(checked.elapsed());
            let left = futex::Timespec { tv_sec: 0, tv_nsec: left.subsec_nanos().into() };
            let _ = futex::wait(&control.doorbell, futex::Flags::empty(), seen, Some(&left));
            if checked.elapsed() >= DEAD_CHECK_INTERVAL {
                checked = Instant::now();
                free_dead(&control.processes, &mut suspects, |process| self.died(process));
                forget_ended(&control.children.newest);
            }
        }
    }

    /// Publishes the last timestamp of a process that died without doing so. Its parent needs the timestamp when it
    /// reaps the process, and may find the slot already free.
    fn died(&self, process: u32) {
        let path = self.series.path(&self.folder, process);
        if self.series == Series::Recorded
            && let Ok(clock) = data_file::latest_clock(&path)
        {
            self.shared.control().kernel_clock.fetch_max(clock, AcqRel);
        }
    }

    /// Grows a process's data file if it has asked for space. A failure is reported once; the process then stops
    /// recording and does not ask again.
    fn answer(&self, slot: &ProcessSlot) {
        let (wanted, reserved) = (slot.wanted.load(Acquire), slot.reserved.load(Acquire));
        // A replay that has no folder of its own must not make the launcher write to the trace.
        let is_read_only = self.shared.is_replay() && self.shared.scratch().is_none();
        if wanted <= reserved || slot.error.load(Relaxed) != 0 || is_read_only {
            return;
        }
        let pid = slot.pid.load(Acquire);
        // Without `/proc`, a process in a nested PID namespace gives an id that names no process here, or an older one.
        let is_new = reserved == 0 && self.disk_space.get().is_some() && procfs::runs_and_is_younger(pid);
        let file = slot.process.load(Acquire);
        let path = self.series.path(&self.folder, file);
        let control = self.shared.control();
        let reserve = disk::reserve_bytes(control.flags, control.bytes_used.load(Relaxed));
        let room = data_file::check_room(&self.folder, wanted - reserved, reserve);
        match room.and_then(|()| data_file::grow(&path, reserved, wanted)) {
            Ok(()) => slot.reserved.store(wanted, Release),
            Err(error) => {
                log::debug!("pid {pid} stops writing {}, which cannot grow to {wanted} bytes: {error}", path.display());
                self.refused.store(true, Release);
                slot.error.store(error.raw_os_error().unwrap_or(EIO), Release);
            }
        }
        slot.reply.fetch_add(1, AcqRel);
        let _ = futex::wake(&slot.reply, futex::Flags::empty(), i32::MAX as u32);
        if is_new && let Some(disk_space) = self.disk_space.get() {
            disk_space.started(pid, file);
        }
    }
}

/// Clears the ids of children that have ended, before the kernel gives them to other processes.
fn forget_ended(children: &[AtomicU32]) {
    for child in children {
        let pid = child.load(Acquire);
        if pid != 0 && !procfs::alive(pid) {
            let _ = child.compare_exchange(pid, 0, AcqRel, Relaxed);
        }
    }
}

/// Frees the slots of processes that died without freeing them, and of images that `execve` has replaced. Calls `died`
/// with the image's index first.
///
/// A slot is freed only on the second check in a row, because between claiming a slot and storing its pid a new process
/// looks like the slot's dead owner.
fn free_dead(slots: &[ProcessSlot], suspects: &mut [u32], died: impl Fn(u32)) {
    let mut newest = BTreeMap::new();
    for slot in slots.iter().filter(|slot| slot.state.load(Acquire) == IN_USE) {
        let image = newest.entry(slot.pid.load(Acquire)).or_insert(0);
        *image = slot.process.load(Acquire).max(*image);
    }
    for (slot, suspect) in slots.iter().zip(suspects) {
        let pid = slot.pid.load(Acquire);
        let lives = || newest.get(&pid) == Some(&slot.process.load(Acquire)) && procfs::alive(pid);
        if slot.state.load(Acquire) != IN_USE || pid == 0 || lives() {
            *suspect = 0;
        } else if *suspect != pid {
            *suspect = pid;
        } else {
            *suspect = 0;
            died(slot.process.load(Acquire));
            if slot.pid.compare_exchange(pid, 0, AcqRel, Relaxed).is_ok() {
                slot.state.store(0, Release);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::control_block::{ControlBlock, Setup};
    use crate::{Service, free_dead};
    use relive_store::data_file::{Series, create_first};
    use relive_trace::control::{IN_USE, mode};
    use relive_trace::layout::{CHUNK_HEADER_BYTES, CHUNK_MAGIC, ChunkHeader, FILE_HEADER_BYTES, WINDOW_BYTES};
    use rustix::thread::futex;
    use std::cell::Cell;
    use std::fs;
    use std::mem::offset_of;
    use std::path::Path;
    use std::process::Command;
    use std::sync::Arc;
    use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};

    fn session(folder: &Path) -> Arc<ControlBlock> {
        let setup = Setup {
            mode: mode::RECORD,
            flags: 0,
            folder,
            source: folder,
            thread_count: 0,
            plan_bytes: 0,
            races: None,
            cpuid: &[],
        };
        Arc::new(ControlBlock::new(&setup).unwrap())
    }

    fn ask(shared: &ControlBlock, process: u32, wanted: u64) -> (u64, i32) {
        let slot = &shared.control().processes[3];
        slot.pid.store(std::process::id(), Release);
        slot.process.store(process, Release);
        slot.reserved.store(if process == 0 { WINDOW_BYTES } else { 0 }, Release);
        slot.error.store(0, Release);
        let reply = slot.reply.load(Acquire);
        slot.wanted.store(wanted, Release);
        slot.state.store(IN_USE, Release);
        shared.control().doorbell.fetch_add(1, AcqRel);
        futex::wake(&shared.control().doorbell, futex::Flags::empty(), 1).unwrap();
        while slot.reply.load(Acquire) == reply {
            let _ = futex::wait(&slot.reply, futex::Flags::empty(), reply, None);
        }
        (slot.reserved.load(Acquire), slot.error.load(Acquire))
    }

    #[test]
    fn a_process_gets_the_space_it_asks_for_or_the_reason() {
        let folder = tempfile::tempdir().unwrap();
        create_first(&Series::Recorded.path(folder.path(), 0)).unwrap();
        let shared = session(folder.path());
        let _service = Service::start(Arc::clone(&shared), folder.path().to_owned(), Series::Recorded, None).unwrap();
        assert_eq!(ask(&shared, 0, 4 * WINDOW_BYTES), (4 * WINDOW_BYTES, 0));
        assert_eq!(fs::metadata(folder.path().join("p00000.trace")).unwrap().len(), 4 * WINDOW_BYTES);
        assert_eq!(ask(&shared, 9, WINDOW_BYTES), (WINDOW_BYTES, 0));
        fs::remove_dir_all(folder.path()).unwrap();
        assert_eq!(ask(&shared, 8, WINDOW_BYTES), (0, rustix::io::Errno::NOENT.raw_os_error()));
    }

    #[test]
    fn the_slot_of_a_dead_process_is_freed_on_second_sight() {
        let shared = session(Path::new("/"));
        let slots = &shared.control().processes[..2];
        let mut child = Command::new("/bin/true").spawn().unwrap();
        child.wait().unwrap();
        slots[0].pid.store(child.id(), Release);
        slots[1].pid.store(std::process::id(), Release);
        for slot in slots {
            slot.state.store(IN_USE, Release);
        }
        slots[0].process.store(5, Release);
        let mut suspects = [0; 2];
        free_dead(slots, &mut suspects, |_| unreachable!("only once it is freed"));
        assert_eq!(slots[0].state.load(Acquire), IN_USE);
        let died = Cell::new(0);
        free_dead(slots, &mut suspects, |process| died.set(process));
        assert_eq!((slots[0].state.load(Acquire), slots[1].state.load(Acquire)), (0, IN_USE));
        assert_eq!(died.get(), 5);
    }

    #[test]
    fn the_slot_of_an_image_that_started_another_is_freed() {
        let shared = session(Path::new("/"));
        let slots = &shared.control().processes[..2];
        for (slot, image) in slots.iter().zip([7, 4]) {
            slot.pid.store(std::process::id(), Release);
            slot.process.store(image, Release);
            slot.state.store(IN_USE, Release);
        }
        let (mut suspects, died) = ([0; 2], Cell::new(0));
        for _ in 0..3 {
            free_dead(slots, &mut suspects, |process| died.set(process));
        }
        assert_eq!((slots[0].state.load(Acquire), slots[1].state.load(Acquire)), (IN_USE, 0));
        assert_eq!(died.get(), 4);
    }

    #[test]
    fn dead_processes_are_found_while_others_ask() {
        let folder = tempfile::tempdir().unwrap();
        let shared = session(folder.path());
        let mut child = Command::new("/bin/true").spawn().unwrap();
        child.wait().unwrap();
        let slot = &shared.control().processes[0];
        slot.pid.store(child.id(), Release);
        slot.state.store(IN_USE, Release);
        let _service = Service::start(Arc::clone(&shared), folder.path().to_owned(), Series::Recorded, None).unwrap();
        while slot.state.load(Acquire) == IN_USE {
            shared.control().doorbell.fetch_add(1, AcqRel);
            futex::wake(&shared.control().doorbell, futex::Flags::empty(), 1).unwrap();
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }

    #[test]
    fn how_far_a_killed_process_came_is_known_before_its_slot_is_free() {
        let folder = tempfile::tempdir().unwrap();
        let shared = session(folder.path());
        let mut file = vec![0; FILE_HEADER_BYTES as usize + CHUNK_HEADER_BYTES as usize];
        let mut set = |offset: usize, bytes: &[u8]| {
            file[FILE_HEADER_BYTES as usize + offset..][..bytes.len()].copy_from_slice(bytes);
        };
        set(offset_of!(ChunkHeader, magic), &CHUNK_MAGIC.to_le_bytes());
        set(offset_of!(ChunkHeader, size), &CHUNK_HEADER_BYTES.to_le_bytes());
        set(offset_of!(ChunkHeader, clock), &77u64.to_le_bytes());
        fs::write(Series::Recorded.path(folder.path(), 5), file).unwrap();
        let mut child = Command::new("/bin/true").spawn().unwrap();
        child.wait().unwrap();
        let slot = &shared.control().processes[0];
        slot.process.store(5, Release);
        slot.pid.store(child.id(), Release);
        slot.state.store(IN_USE, Release);
        let _service = Service::start(Arc::clone(&shared), folder.path().to_owned(), Series::Recorded, None).unwrap();
        while slot.state.load(Acquire) == IN_USE {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        assert_eq!(shared.control().kernel_clock.load(Acquire), 77);
    }
}
