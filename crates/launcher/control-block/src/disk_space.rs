//! The launcher's thread that keeps a running recording small. It compresses what the processes have finished writing, and
//! frees the space that ended processes have reserved.
//!
//! Nothing waits for this thread, and a failure here only leaves a file larger.

use crate::control_block::ControlBlock;
use relive_processes::procfs;
use relive_store::compression::{self, Windows};
use relive_store::data_file::{self, Series};
use relive_trace::control::{IN_USE, ProcessSlot};
use relive_trace::layout::WINDOW_BYTES;
use relive_trace::recording::inputs_name;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How often the thread looks for finished data.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
enum Message {
    Started { pid: u32, file: u32 },
    Stop,
}

/// The thread. It stops when this value is dropped.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    messages: Sender<Message>,
    thread: Option<JoinHandle<()>>,
}

impl DiskSpace {
    pub(crate) fn start(shared: Arc<ControlBlock>, folder: PathBuf, compresses: bool) -> io::Result<Self> {
        let (messages, received) = channel();
        let body = move || run(if compresses { &shared.control().processes } else { &[] }, &folder, &received);
        Ok(Self { messages, thread: Some(thread::Builder::new().name("relive-disk".to_owned()).spawn(body)?) })
    }

    /// Notes that the process `pid` has got the data file with the index `file`.
    pub(crate) fn started(&self, pid: u32, file: u32) {
        let _ = self.messages.send(Message::Started { pid, file });
    }
}

impl Drop for DiskSpace {
    fn drop(&mut self) {
        let _ = self.messages.send(Message::Stop);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(slots: &[ProcessSlot], folder: &Path, messages: &Receiver<Message>) {
    let release = |file: u32| _ = data_file::release_unused(&Series::Recorded.path(folder, file));
    let mut files_by_pid = BTreeMap::new();
    let mut growing = BTreeMap::new();
    let mut polled = Instant::now();
    loop {
        match messages.recv_timeout(POLL_INTERVAL) {
            // A process has left its earlier file, usually by `execve`.
            Ok(Message::Started { pid, file }) => {
                files_by_pid.insert(pid, file).into_iter().for_each(release);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Ok(Message::Stop) | Err(RecvTimeoutError::Disconnected) => return,
        }
        files_by_pid.extract_if(.., |&pid, _| procfs::is_gone(pid)).for_each(|(_, file)| release(file));
        if polled.elapsed() < POLL_INTERVAL {
            continue;
        }
        for slot in slots.iter().filter(|slot| slot.state.load(Acquire) == IN_USE) {
            if let Err(error) = compress_finished(slot, folder, &mut growing) {
                log::debug!("a part of the trace is not compressed yet: {error}");
            }
        }
        polled = Instant::now();
    }
}

/// How far the files of a process image are compressed.
#[derive(Debug, Default)]
struct Growing {
    windows: Windows,
    inputs: u64,
}

fn compress_finished(slot: &ProcessSlot, folder: &Path, growing: &mut BTreeMap<u32, Growing>) -> io::Result<()> {
    if slot.reserved.load(Acquire) > compression::BYTES_MIN {
        let file = slot.process.load(Acquire);
        let path = Series::Recorded.path(folder, file);
        // The slot may have got another owner meanwhile, so the file's own length counts.
        let finished = growing.entry(file).or_default().windows.newly_finished(&path, path.metadata()?.len())?;
        if !finished.is_empty() {
            compression::compress(&path, finished.into_iter())?;
        }
    }
    let word = slot.complete_inputs.load(Acquire);
    let file = (word >> 32) as u32;
    let complete = word & u64::from(u32::MAX);
    if complete * WINDOW_BYTES >= compression::BYTES_MIN {
        let compressed = &mut growing.entry(file).or_default().inputs;
        if *compressed < complete {
            compression::compress(&folder.join(inputs_name(file)), std::mem::replace(compressed, complete)..complete)?;
        }
    }
    Ok(())
}
