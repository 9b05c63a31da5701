//! Checks what a program writes to standard output and standard error, if its replay runs it for real.
//!
//! The runtime [copies](relive_output_copy) both streams to files in memory. The trace gets two hashes of each line and no
//! text, which could hold redacted values. One hash is that of the line itself. The other leaves out the words that differ
//! between runs of a correct program. Lines may come in another order, because nothing orders the threads' `write` calls.

use relive_output_copy::{BYTES_MAX, FILE_BYTES, HAS_GAP_AT, IDS_AT, IDS_BYTES, LENGTH_AT, Paths, VARIABLE};
use relive_processes::procfs;
use relive_sys::linux::syscall::file_limit;
use relive_trace::Quirks;
use relive_trace::layout::FORMAT_VERSION;
use relive_trace::mpi::mix;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Resource, getrlimit};
use std::collections::{BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::Ordering::Relaxed;
use tempfile::NamedTempFile;

/// The files with the hashes of the two streams. A part of a library-level trace puts its name and a dot before them.
pub const FILES: [&str; 2] = ["stdout.lines", "stderr.lines"];
/// The names of the streams in reports.
const STREAMS: [&str; 2] = ["standard output", "standard error"];
/// A report shows this many characters of a line.
const SHOWN_MAX: usize = 200;
/// How many unmatched lines of a replay are tried as the continuation of the recording's last one.
const CANDIDATES_MAX: usize = 1024;

/// The hash of a line, and the hash without its varying words.
type Hashes = [u32; 2];

/// How much of the output must be equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Both streams, to their ends.
    All,
    /// Standard error may have further lines. A derived recording also sees what libc writes there by a system call.
    Recorded,
    /// The program has ended itself while its other threads ran, so either run may have got further.
    StartOfBoth,
    /// The same for a program that was killed. Standard error is left out, since crash reports differ.
    Start,
}

/// The copies of a program's two streams.
#[derive(Debug)]
pub struct Printed {
    copies: [File; 2],
    /// The files in the trace.
    hashes: [PathBuf; 2],
    /// The words that belong to one launch.
    varying: BTreeSet<Vec<u8>>,
    /// The ids of the program's processes and threads are such words too.
    ids_vary: bool,
}

impl Printed {
    /// Creates the copies for the trace in `folder`, or for one `part` of it. Returns `None` if the limit on file size
    /// forbids that, or if they would not fit the limit on address space well.
    ///
    /// # Errors
    /// If the files for the copies cannot be created.
    pub fn new(folder: &Path, part: Option<&str>) -> io::Result<Option<Self>> {
        /// Under a lower limit the mappings of the copies could take room that the program needs.
        const ADDRESS_SPACE_MIN: u64 = 16 * FILE_BYTES;
        let is_tight = getrlimit(Resource::As).current.is_some_and(|limit| limit < ADDRESS_SPACE_MIN);
        if file_limit()[0] < FILE_BYTES || is_tight {
            return Ok(None);
        }
        let create = || -> io::Result<File> {
            let file = File::from(memfd_create("relive-output", MemfdFlags::CLOEXEC)?);
            file.set_len(FILE_BYTES)?;
            Ok(file)
        };
        let hashes = FILES.map(|name| folder.join(part.map_or(name.to_owned(), |part| format!("{part}.{name}"))));
        let host = rustix::system::uname().nodename().to_bytes().to_vec();
        let short_host = host.split(|&byte| byte == b'.').next().unwrap_or_default().to_vec();
        Ok(Some(Self {
            copies: [create()?, create()?],
            hashes,
            varying: BTreeSet::from([host, short_host]),
            ids_vary: true,
        }))
    }

    /// For an MPI rank, whose replay gets the recorded process ids. These `values`, such as the id of the job, may differ.
    #[must_use]
    pub fn of_rank(mut self, values: impl Iterator<Item = OsString>) -> Self {
        /// Shorter values, such as ranks, would hide differences in the program's own numbers.
        const VALUE_BYTES_MIN: usize = 5;
        self.varying.extend(values.filter(|value| value.len() >= VALUE_BYTES_MIN).map(OsString::into_encoded_bytes));
        Self { ids_vary: false, ..self }
    }

    /// Whether the trace has hashes. An older one does not, nor one whose recorder was killed.
    pub fn is_recorded(&self) -> bool {
        self.hashes.iter().any(|path| path.exists())
    }

    fn paths(&self) -> [String; 2] {
        self.copies.each_ref().map(|copy| procfs::descriptor_path(std::process::id(), copy.as_raw_fd()))
    }

    /// Makes the runtime whose control block has these `shared` paths write the copies.
    pub fn share(&self, shared: &Paths) {
        for (shared, path) in shared.iter().zip(self.paths()) {
            shared.iter().zip(path.bytes()).for_each(|(to, byte)| to.store(byte, Relaxed));
        }
    }

    /// Makes the runtime of the library level write them, in the processes of `command`.
    pub fn pass_to(&self, command: &mut Command) {
        command.env(OsStr::from_bytes(VARIABLE.to_bytes()), self.paths().join(":"));
    }

    /// How much the program has written to each stream.
    ///
    /// # Errors
    /// If the copies cannot be read.
    pub fn lengths(&self) -> io::Result<[u64; 2]> {
        Ok([self.word(0, LENGTH_AT)?.min(BYTES_MAX), self.word(1, LENGTH_AT)?.min(BYTES_MAX)])
    }

    fn word(&self, index: usize, offset: u64) -> io::Result<u64> {
        let mut word = [0; size_of::<u64>()];
        self.copies[index].read_exact_at(&mut word, offset)?;
        Ok(u64::from_le_bytes(word))
    }

    /// What the program has written to the stream with this index; `None` if a part of that is unknown.
    fn read(&self, index: usize) -> io::Result<Option<Vec<u8>>> {
        if self.word(index, HAS_GAP_AT)? != 0 {
            return Ok(None);
        }
        let mut text = vec![0; self.lengths()?[index] as usize];
        self.copies[index].read_exact_at(&mut text, 0)?;
        Ok(Some(text))
    }

    fn varying(&self, index: usize, format: u32) -> io::Result<Varying> {
        let mut ids = vec![0u8; if self.ids_vary { IDS_BYTES } else { 0 }];
        self.copies[index].read_exact_at(&mut ids, IDS_AT)?;
        let mut words = self.varying.clone();
        for (at, byte) in ids.into_iter().enumerate().filter(|&(_, byte)| byte != 0) {
            words.extend((0..8).filter(|bit| byte >> bit & 1 != 0).map(|bit| (at * 8 + bit).to_string().into_bytes()));
        }
        Ok(Varying { words, ignores_all_blanks: Quirks::of(format).ignores_output_blanks })
    }

    /// Stores the hashes in the trace.
    ///
    /// # Errors
    /// If they cannot be written.
    pub fn store(&self) -> io::Result<()> {
        for (index, path) in self.hashes.iter().enumerate() {
            let Some(text) = self.read(index)? else { continue };
            let varying = self.varying(index, FORMAT_VERSION)?;
            let mut words: Vec<u32> = lines(&text).flat_map(|line| varying.hashes(line)).collect();
            words.push(checksum(&words));
            let mut file = NamedTempFile::new_in(path.with_file_name(""))?;
            file.write_all(&words.into_iter().flat_map(u32::to_le_bytes).collect::<Vec<u8>>())?;
            file.persist(path)?;
        }
        Ok(())
    }

    /// Describes the first difference from the recording, which is in this `format`.
    ///
    /// # Errors
    /// If the copies or the recorded hashes cannot be read.
    pub fn difference(&self, format: u32, extent: Extent) -> io::Result<Option<String>> {
        let count = if extent == Extent::Start { 1 } else { STREAMS.len() };
        for (number, (path, stream)) in self.hashes.iter().zip(STREAMS).enumerate().take(count) {
            let stored = match fs::read(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                stored => stored?,
            };
            let mut words: Vec<u32> = stored.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
            if words.pop() != Some(checksum(&words)) {
                let cause = format!("{} is damaged; restore it, or add --allow-other-data", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
            }
            let extent = if extent == Extent::Recorded && number == 0 { Extent::All } else { extent };
            let Some(text) = self.read(number)? else { continue };
            let varying = self.varying(number, format)?;
            if let Some((index, what)) = compare(words.as_chunks().0, &text, &varying, extent) {
                return Ok(Some(format!("line {} of its {stream} {what}", index + 1)));
            }
        }
        Ok(None)
    }
}

fn checksum(words: &[u32]) -> u32 {
    words.iter().fold(1, |hash, &word| mix(hash, word.into()))
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|&byte| byte == b'\n')
}

/// Returns the index of the first line that differs, and how it does.
fn compare(recorded: &[Hashes], text: &[u8], varying: &Varying, extent: Extent) -> Option<(usize, String)> {
    let replayed: Vec<&[u8]> = lines(text).collect();
    let hashes: Vec<Hashes> = replayed.iter().map(|line| varying.hashes(line)).collect();
    let mut missing: Vec<usize> = (0..recorded.len()).collect();
    let mut further: Vec<usize> = (0..replayed.len()).collect();
    for kind in 0..2 {
        let of_recording = missing.iter().map(|&index| recorded[index][kind]).collect();
        let of_replay = further.iter().map(|&index| hashes[index][kind]).collect();
        remove_matched(&mut missing, |index| recorded[index][kind], of_replay);
        remove_matched(&mut further, |index| hashes[index][kind], of_recording);
    }
    let is_at_limit = text.len() as u64 == BYTES_MAX;
    if matches!(extent, Extent::Start | Extent::StartOfBoth) || is_at_limit {
        // The last line of either run may be incomplete. That of the recording is then the start of a replayed line.
        let mut candidates = further.iter().take(CANDIDATES_MAX);
        let mut is_start = |hashes| candidates.any(|&index| varying.has_start(replayed[index], hashes));
        missing.pop_if(|index| *index + 1 == recorded.len() && (is_at_limit || is_start(recorded[*index])));
        further.retain(|&index| replayed[index].ends_with(b"\n"));
        if missing.is_empty() || further.is_empty() {
            return None;
        }
    }
    if extent == Extent::Recorded && missing.is_empty() {
        return None;
    }
    let Some(&index) = further.first() else { return Some((*missing.first()?, "is missing".to_owned())) };
    let shown: String = String::from_utf8_lossy(replayed[index]).trim_end().chars().take(SHOWN_MAX).collect();
    Some((index, format!("differs from the recording: {shown:?}")))
}

/// Removes one line with the same hash for each of `others`.
fn remove_matched(lines: &mut Vec<usize>, hash_of: impl Fn(usize) -> u32, others: Vec<u32>) {
    let mut counts: HashMap<u32, i64> = HashMap::new();
    for hash in others {
        *counts.entry(hash).or_default() += 1;
    }
    lines.retain(|&index| {
        let count = counts.entry(hash_of(index)).or_default();
        *count -= 1;
        *count < 0
    });
}

/// The words that belong to one launch: the host's name, and values such as a job's id.
struct Varying {
    words: BTreeSet<Vec<u8>>,
    /// See [`Quirks::ignores_output_blanks`].
    ignores_all_blanks: bool,
}

impl Varying {
    /// Whether `wanted` are the hashes of an incomplete line with which `line` begins.
    fn has_start(&self, line: &[u8], wanted: Hashes) -> bool {
        /// Each start is searched anew for varying words, so only this many bytes are.
        const SEARCHED_MAX: usize = 256;
        let mut hash = 1;
        line.iter().enumerate().any(|(index, &byte)| {
            hash = mix(hash, byte.into());
            hash == wanted[0] || index < SEARCHED_MAX && self.hashes(&line[..=index])[1] == wanted[1]
        })
    }

    fn hashes(&self, line: &[u8]) -> Hashes {
        /// The length of `0x` and the twelve digits that `%p` prints for the heap, a stack or a library.
        const ADDRESS_BYTES: usize = 14;
        let is_of_word = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
        let is_kept = |word: &&[u8]| {
            let word = word.strip_suffix(b".").unwrap_or(word);
            let is_address = word.len() == ADDRESS_BYTES && word.starts_with(b"0x");
            !is_address && !self.words.contains(word)
        };
        let words = line.chunk_by(|one, next| is_of_word(one) && is_of_word(next));
        let add = |hash, byte: &u8| mix(hash, (*byte).into());
        let exact = line.iter().fold(1, add);
        // Blanks may pad a host's name to a column.
        let kept = words.clone().filter(is_kept).filter(|&word| word != b" ");
        if self.ignores_all_blanks {
            return [exact, kept.flatten().fold(1, add)];
        }
        if words.clone().all(|word| is_kept(&word)) {
            return [exact, exact];
        }
        [exact, kept.flat_map(|word| word.iter().chain(b" ")).fold(1, add)]
    }
}

#[cfg(test)]
mod tests {
    use super::Extent::{self, All, Recorded, Start};
    use super::{Varying, compare, lines};

    /// The index of the first line that differs between a recording on `alpha` and a replay on `beta`.
    fn differs(recorded: &str, replayed: &str, extent: Extent) -> Option<usize> {
        let [alpha, beta] =
            ["alpha", "beta"].map(|host| Varying { words: [host.into()].into(), ignores_all_blanks: false });
        let hashes: Vec<_> = lines(recorded.as_bytes()).map(|line| alpha.hashes(line)).collect();
        compare(&hashes, replayed.as_bytes(), &beta, extent).map(|(index, _)| index)
    }

    #[test]
    fn hosts_addresses_and_the_order_of_lines_may_differ() {
        assert_eq!(differs("on alpha.\nalpha = 2\n", "on beta.\nalpha = 2\n", All), None);
        assert_eq!(differs("a\nat 0x7ffc00001000\n", "at 0x55550000a2a0\na\n", All), None);
    }

    #[test]
    fn a_changed_a_missing_and_a_further_line_are_found() {
        assert_eq!(differs("a\nalpha: 1.5\n", "a\nbeta: 1.6\n", All), Some(1));
        assert_eq!(differs("0x12345678\n", "0x12345679\n", Recorded), Some(0));
        assert_eq!(differs("a\na\n", "a\n", All), Some(1));
        assert_eq!(differs("a\n", "a\na\n", All), Some(1));
        assert_eq!(differs("a\n", "a\na\n", Recorded), None);
    }

    #[test]
    fn a_killed_rank_may_get_further_but_not_elsewhere() {
        assert_eq!(differs("a\nb", "a\nbc\nd\ne\n", Start), None);
        assert_eq!(differs("a\nb\nc\n", "a\nx\nc\n", Start), Some(1));
        assert_eq!(differs("a\nalpha: b", "a\nbeta: b c\n", Start), None);
        assert_eq!(differs("a\nbc\n", "a\nb", Start), None);
        assert_eq!(differs("a\nb\n", "a\nx\n", Start), Some(1));
        assert_eq!(differs("a\nb", "a\nx\n", Start), Some(1));
    }

    #[test]
    fn blanks_separate_fields_and_may_pad_a_host() {
        assert_eq!(differs("1 11\n", "11 1\n", All), Some(0));
        assert_eq!(differs("| 5  |\n", "|  5 |\n", All), Some(0));
        assert_eq!(differs("1 alpha 11\n", "11 beta 1\n", All), Some(0));
        assert_eq!(differs("[alpha] 1 11\n", "[ beta] 1 11\n", All), None);
    }

    #[test]
    fn an_older_trace_keeps_its_hashes() {
        let varying = Varying { words: [b"alpha".into()].into(), ignores_all_blanks: true };
        assert_eq!(varying.hashes(b"on alpha: 1 11\n")[1], varying.hashes(b"on:111\n")[0]);
    }
}
