//! Answers the race detector's queries about instructions (`relive_trace::races::queries`), in a thread that lasts for
//! all passes of an analysis.

use relive_debuginfo::stacks::RawModule;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::procfs;
use relive_race_reports::Options;
use relive_race_reports::classify::{Class, Classifier};
use relive_session::replay::Replayer;
use relive_sources::Lacking;
use relive_store::recorded_paths::RecordedPaths;
use relive_store::source_facts;
use relive_trace::races::queries::{
    ATOMIC_CALL, ATOMIC_MOVES, Answer, CHUNK_BYTES, END, HEADER_WORDS, Meaning, NO_LINES, SOCKET, Traits,
};
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

const PATH_BYTES_MAX: u64 = 4096;

/// The answering thread. It ends on drop.
#[derive(Debug)]
pub(super) struct QueryServer {
    listener: UnixListener,
    thread: Option<JoinHandle<()>>,
    lacking: Arc<Mutex<Vec<Lacking>>>,
}

impl QueryServer {
    /// Listens in `folder`, which only the user can enter.
    pub(super) fn start(folder: &Path, replayer: &Replayer) -> io::Result<Self> {
        // The folder's path may be too long for a socket address.
        let folder = File::open(folder)?;
        let listener = UnixListener::bind(format!("{}/{SOCKET}", procfs::own_descriptor_path(&folder)))?;
        let mut server = Self { listener: listener.try_clone()?, thread: None, lacking: Arc::default() };
        let lacking = Arc::clone(&server.lacking);
        let sources = source_facts::open(replayer.folder(), replayer.recording()).for_thread();
        let trace = replayer.folder().to_owned();
        let recorded = replayer.recorded();
        let packed = replayer.packed_root().map(|_| trace.canonicalize()).transpose()?;
        // Signals must reach the thread that waits for the replay.
        let _blocked = BlockedSignals::new()?;
        server.thread = Some(thread::Builder::new().spawn(move || {
            let options = Options { sources: sources(), ..Options::default() };
            let mut answers = Answers { options: &options, recorded, packed, lacking, classifiers: HashMap::new() };
            while let Ok((stream, _)) = listener.accept() {
                // The asking process may have been killed.
                let _ = answers.serve(&stream);
            }
            let _ = rustix::net::shutdown(&listener, rustix::net::Shutdown::Both);
            if let Err(cause) = source_facts::save(&trace, &options.sources) {
                log::debug!("the next analysis needs the source again: {cause}");
            }
        })?);
        Ok(server)
    }

    /// The source files for want of which answers were [`Meaning::Unsourced`].
    pub(super) fn lacking(&self) -> Vec<Lacking> {
        self.lacking.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for QueryServer {
    fn drop(&mut self) {
        // This makes `accept` fail.
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct Answers<'a> {
    options: &'a Options,
    recorded: RecordedPaths,
    /// The folder of the trace, if that is packed.
    packed: Option<PathBuf>,
    lacking: Arc<Mutex<Vec<Lacking>>>,
    /// By the path and the start of a mapping.
    classifiers: HashMap<(String, u64), Classifier<'a>>,
}

impl Answers<'_> {
    fn serve(&mut self, mut stream: &UnixStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut header = [[0; 8]; HEADER_WORDS];
        reader.read_exact(header.as_flattened_mut())?;
        let mut path = Vec::new();
        reader.take(PATH_BYTES_MAX).read_until(0, &mut path)?;
        path.pop();
        let file = String::from_utf8_lossy(&path).into_owned();
        // The answers tell of a file's contents, and a packed program may read only those of its trace.
        let is_hidden = |trace: &PathBuf| !Path::new(&file).canonicalize().is_ok_and(|file| file.starts_with(trace));
        let words = match self.packed.as_ref().filter(|trace| is_hidden(trace)) {
            Some(_) => vec![NO_LINES],
            None => self.answer(header.map(u64::from_le_bytes), file),
        };
        stream.write_all(&words.into_iter().flat_map(u64::to_le_bytes).collect::<Vec<_>>())
    }

    fn answer(&mut self, [query, address, start, end, offset]: [u64; HEADER_WORDS], file: String) -> Vec<u64> {
        let classifier = self.classifiers.entry((file.clone(), start)).or_insert_with(|| {
            let recorded = self.recorded.path(Path::new(&file)).map(|path| path.to_string_lossy().into_owned());
            let mapping =
                RawModule { file, recorded, start, end, bias: start.wrapping_sub(offset), ..RawModule::default() };
            Classifier::new(&[mapping], self.options)
        });
        if !classifier.has_lines(address) {
            return vec![NO_LINES];
        }
        let instructions = match query {
            ATOMIC_MOVES => classifier.atomic_moves(&(address..address.saturating_add(CHUNK_BYTES))),
            _ => vec![address],
        };
        let word = |asked: u64| {
            let (instruction, class, traits) = if query == ATOMIC_CALL {
                (asked, classifier.classify_call(asked), Traits::NONE)
            } else {
                let instruction = classifier.exchange_of(asked).unwrap_or(asked);
                (instruction, classifier.classify(instruction), classifier.traits(instruction))
            };
            let meaning = match (&class, classifier.lacking(instruction)) {
                (_, Some(lacking)) => {
                    let mut known = self.lacking.lock().unwrap_or_else(PoisonError::into_inner);
                    if !known.contains(&lacking) {
                        known.push(lacking);
                    }
                    Meaning::Unsourced
                }
                (Class::Relaxed, _) => Meaning::Relaxed,
                (Class::Plain, _) if !classifier.is_from_library(instruction) => Meaning::Plain,
                _ => Meaning::Ordering,
            };
            Answer { meaning, traits }.pack(asked)
        };
        instructions.into_iter().map(word).chain([END]).collect()
    }
}
