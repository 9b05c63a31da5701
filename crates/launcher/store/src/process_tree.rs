//! The process tree of a recording: the parent of each process image, how it was created, which file it runs and how it
//! ended.
//!
//! The trace does not store all of this directly. Part of it is reconstructed from the recorded `execve`, `wait4` and
//! `waitid` calls of the parents.

use relive_processes::launch::supervise::Outcome;
use relive_trace::compressed::Contents;
use relive_trace::layout::{NONE, stop};
use relive_trace::manifest::{self, CutOff};
use relive_trace::record::{Record, Storage};
use relive_trace::recording::{End, Process, Recording, inputs_name};
use relive_trace::stream::ThreadStream;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::OsStringExt;

use std::path::{Path, PathBuf};

const EXECVE: u16 = 59;
const WAIT4: u16 = 61;
const WAITID: u16 = 247;
/// The output sizes of a `wait4` call that returned a status. Output of another size holds only the `rusage`.
const STATUS: u32 = 4;
const STATUS_AND_USAGE: u32 = 4 + 144;
/// A bound on the images of one process, because a damaged trace could contain a cycle.
const IMAGES_MAX: usize = 10_000;

/// How a process image was created. The number is the index of the parent image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The program that `relive record` started.
    First,
    /// Created by `fork`.
    Fork(u32),
    /// A new process that runs its own program.
    Spawn(u32),
    /// A new process. The trace does not say whether it was forked or spawned.
    Child(u32),
    /// The same process as the parent image, after `execve`.
    Exec(u32),
}

impl Origin {
    /// Returns the index of the parent image.
    pub fn parent(self) -> Option<u32> {
        match self {
            Origin::First => None,
            Origin::Fork(parent) | Origin::Spawn(parent) | Origin::Child(parent) | Origin::Exec(parent) => Some(parent),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::First => write!(f, "start"),
            Origin::Fork(parent) => write!(f, "fork of {parent}"),
            Origin::Spawn(parent) => write!(f, "spawn of {parent}"),
            Origin::Child(parent) => write!(f, "child of {parent}"),
            Origin::Exec(parent) => write!(f, "exec of {parent}"),
        }
    }
}

/// A process image of a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The image's index, which is the number that commands such as `replay --process` take.
    pub index: u32,
    /// How the image was created.
    pub origin: Origin,
    /// The file that the image runs, if the trace identifies it.
    pub program: Option<PathBuf>,
}

impl Member {
    /// Returns the program's file name, or `?` if it is unknown.
    pub fn name(&self) -> String {
        let name = self.program.as_deref().and_then(Path::file_name);
        name.map_or_else(|| "?".to_owned(), |name| name.to_string_lossy().into_owned())
    }
}

/// The process images of a recording in `folder`, by ascending index.
pub fn members(recording: &Recording, folder: &Path) -> Vec<Member> {
    let started = starts(recording);
    let mut found: Vec<Member> = Vec::new();
    for process in recording.processes() {
        let Some(parent) = parent_of(recording, process) else {
            let program = Some(recording.manifest.program.path.as_path().to_owned());
            found.push(Member { index: process.index, origin: Origin::First, program });
            continue;
        };
        if let Some(snapshot) = recording.restored_from(process.index) {
            found.push(Member {
                index: process.index,
                origin: Origin::Child(parent.index),
                program: Some(snapshot.program.clone()),
            });
            continue;
        }
        let executed = started.get(&process.main_thread).map(|call| call.path(folder));
        let same_process = parent.pid == process.pid && successor(recording, parent.index) == Some(process.index);
        let origin = match executed {
            _ if same_process => Origin::Exec(parent.index),
            Some(_) => Origin::Spawn(parent.index),
            // Without recorded system calls, a fork cannot be distinguished from a spawn.
            None if !recording.manifest.environment_recorded => Origin::Child(parent.index),
            None => Origin::Fork(parent.index),
        };
        // A parent has a smaller index than its children, so it is in `found` already.
        let inherited = || {
            let at = found.binary_search_by_key(&parent.index, |member| member.index).ok()?;
            found[at].program.clone()
        };
        let program = match (executed, origin) {
            (Some(path), _) => path,
            (None, Origin::Fork(_)) => inherited(),
            (None, _) => None,
        };
        found.push(Member { index: process.index, origin, program });
    }
    found
}

/// Returns the processes that were still running when the recording in `folder` ended.
pub fn cut_off(recording: &Recording, folder: &Path) -> Vec<CutOff> {
    let manifest = &recording.manifest;
    if !manifest.quirks().lacks_cut_off || !manifest.environment_recorded || manifest.outcome.is_none() {
        return manifest.cut_off.clone();
    }
    // An older trace shows only that a process has no end, and that no parent waited for one.
    let first = recording.process(0).map(|first| first.pid);
    let is_open = |process: &Process| matches!(process.end, End::Live | End::Stopped { reason: stop::CLOSED, .. });
    let open = recording.processes().filter(|process| is_open(process) && Some(process.pid) != first);
    let open: Vec<&Process> = open.filter(|process| outcome(recording, process).is_none()).collect();
    let members = if open.is_empty() { Vec::new() } else { members(recording, folder) };
    let name = |index: u32| members.iter().find(|member| member.index == index).map_or_default(Member::name);
    open.into_iter().map(|process| CutOff { pid: process.pid, name: name(process.index) }).collect()
}

/// Returns the image `index` and the images that its process becomes through `execve`, in order.
pub fn images_from(recording: &Recording, index: u32) -> Vec<u32> {
    let mut images = vec![index];
    while let Some(next) = successor(recording, images[images.len() - 1])
        && images.len() < IMAGES_MAX
    {
        images.push(next);
    }
    images
}

/// Whether `image` belongs to the process that the recording began with. Others may have its id, in a PID namespace.
pub fn is_of_first_process(recording: &Recording, image: &Process) -> bool {
    recording.process(0).is_some_and(|first| first.pid == image.pid) && images_from(recording, 0).contains(&image.index)
}

fn successor(recording: &Recording, index: u32) -> Option<u32> {
    let process = recording.process(index).filter(|process| matches!(process.end, End::Executed { .. }))?;
    let next = |other: &&Process| {
        other.pid == process.pid && parent_of(recording, other).is_some_and(|parent| parent.index == index)
    };
    recording.processes().filter(next).last().map(|other| other.index)
}

/// Returns the ancestors of the image `index`, starting with the first image and excluding `index` itself.
pub fn ancestors(recording: &Recording, index: u32) -> Vec<u32> {
    let mut found = Vec::new();
    let mut at = recording.process(index);
    while let Some(parent) = at.and_then(|process| parent_of(recording, process)) {
        found.push(parent.index);
        at = Some(parent);
    }
    found.reverse();
    found
}

/// Returns the parent image. Thread indices increase from parent to child, so following parents always terminates.
fn parent_of<'a>(recording: &'a Recording, process: &Process) -> Option<&'a Process> {
    let thread = recording.thread(process.main_thread)?.parent.filter(|&thread| thread != NONE)?;
    recording.process_of(thread).filter(|parent| parent.index != process.index)
}

/// Returns how a process ended, from its own records or else from the recorded `wait4` or `waitid` that reaped it.
pub fn outcome(recording: &Recording, process: &Process) -> Option<Outcome> {
    if let End::Exited { code, .. } = process.end {
        // A signal may still kill a process that has begun to exit.
        let killed = process.fatal_signal.map(|fatal| Outcome::Killed(fatal.signal.cast_signed()));
        return killed.or(Some(Outcome::Exited((code & 0xFF) as i32)));
    }
    // Only an ancestor reaps a process. In another PID namespace, the id may be another process's.
    ancestors(recording, process.index).into_iter().rev().find_map(|ancestor| {
        let images = images_from(recording, ancestor).into_iter().filter_map(|image| recording.process(image));
        let threads = images.flat_map(|image| &image.threads).filter_map(|&index| recording.thread(index));
        threads.filter_map(|thread| waited_for(thread, process.pid)).next_back()
    })
}

fn waited_for(thread: &ThreadStream, pid: u32) -> Option<Outcome> {
    let mut entries = thread.entries();
    let mut found = None;
    while let Some(entry) = entries.next() {
        let Record::Call { number, result, bytes, storage: Storage::Stream } = entry.record else { continue };
        let word = |at: usize| entries.payload().get(at..at + 4)?.first_chunk().map(|bytes| u32::from_le_bytes(*bytes));
        let decoded = match number {
            WAIT4 if result == i64::from(pid) && matches!(bytes, STATUS | STATUS_AND_USAGE) => {
                word(0).and_then(of_status)
            }
            WAITID if result == 0 && word(12) == Some(pid) => word(8).zip(word(24)).and_then(of_siginfo),
            _ => None,
        };
        found = decoded.or(found);
    }
    found
}

/// Decodes a `wstatus`. Returns `None` if the process only stopped or continued.
fn of_status(status: u32) -> Option<Outcome> {
    match (status & 0x7F, status >> 8 & 0xFF) {
        (0, code) => Some(Outcome::Exited(code as i32)),
        (0x7F, _) => None,
        (signal, _) => Some(Outcome::Killed(signal as i32)),
    }
}

/// Decodes the `si_code` and `si_status` that `waitid` returned.
fn of_siginfo((code, status): (u32, u32)) -> Option<Outcome> {
    match code {
        1 => Some(Outcome::Exited((status & 0xFF) as i32)),
        2 | 3 => Some(Outcome::Killed(status as i32)),
        _ => None,
    }
}

/// A thread's last recorded `execve` for a child.
struct ExecRecord<'a> {
    process: u32,
    bytes: u32,
    place: Storage,
    payload: &'a [u8],
}

impl ExecRecord<'_> {
    fn path(&self, folder: &Path) -> Option<PathBuf> {
        let bytes = match self.place {
            Storage::Stream => self.payload.to_vec(),
            Storage::Inputs(offset) => Contents::open(&folder.join(inputs_name(self.process)))
                .ok()?
                .read_range(offset, self.bytes.into())
                .ok()?,
        };
        Some(PathBuf::from(OsString::from_vec(bytes)))
    }
}

/// Maps the main thread of each image that was started from a file to its parent's `execve` record. That record follows
/// the event at which the child's clock starts.
fn starts(recording: &Recording) -> BTreeMap<u32, ExecRecord<'_>> {
    let mut found = BTreeMap::new();
    for process in recording.processes() {
        for thread in process.threads.iter().filter_map(|&index| recording.thread(index)) {
            let children: Vec<&ThreadStream> =
                recording.children(thread.index).iter().filter_map(|&child| recording.thread(child)).collect();
            if children.is_empty() {
                continue;
            }
            let mut attempts = attempts(process.index, thread);
            let times = thread.index();
            for child in children.into_iter().filter(|child| child.restored_at().is_none()) {
                if let Some(attempt) = attempts.remove(&times.events_until(child.start_clock)) {
                    found.insert(child.index, attempt);
                }
            }
        }
    }
    found
}

/// Returns a thread's `execve` records, keyed by the number of events before each.
fn attempts(process: u32, thread: &ThreadStream) -> BTreeMap<u64, ExecRecord<'_>> {
    let mut found = BTreeMap::new();
    let mut entries = thread.entries();
    while let Some(entry) = entries.next() {
        if let Record::Call { number: EXECVE, result: 0.., bytes: bytes @ 1.., storage: place } = entry.record {
            found.insert(entry.event, ExecRecord { process, bytes, place, payload: entries.payload() });
        }
    }
    found
}

/// The signal that has ended the first process, if `image` is its last one. A hunt's own signal says only that it hung.
pub fn sent_to_first(recording: &Recording, image: u32) -> Option<u8> {
    let Some(manifest::Outcome::Killed(signal)) = recording.manifest.outcome else { return None };
    let has_hung = recording.manifest.chaos.as_ref().is_some_and(|chaos| chaos.hang.is_some());
    (!has_hung && is_of_first_process(recording, recording.process(image)?)).then_some(signal)
}

#[cfg(test)]
mod tests {
    use super::{of_siginfo, of_status};
    use relive_processes::launch::supervise::Outcome;

    #[test]
    fn statuses_distinguish_exits_from_stops() {
        let cases = [
            (0x0300, Some(Outcome::Exited(3))),
            (0x0009, Some(Outcome::Killed(9))),
            (0x008B, Some(Outcome::Killed(11))),
            (0x137F, None),
            (0xFFFF, None),
        ];
        for (status, wanted) in cases {
            assert_eq!(of_status(status), wanted, "{status:#x}");
        }
        assert_eq!(of_siginfo((1, 7)), Some(Outcome::Exited(7)));
        assert_eq!(of_siginfo((3, 11)), Some(Outcome::Killed(11)));
        assert_eq!(of_siginfo((5, 19)), None);
    }
}
