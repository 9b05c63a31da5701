//! Writes the packed file: a header with lengths and a checksum, followed by a tar archive compressed with zstd.

use super::{Member, PackError};
use relive_trace::packed::{CONTENTS, HEAD_BYTES, Head, INDEX, Index};
use relive_trace::reader::checksum;
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::thread;

/// The zstd level. It is fast enough for gigabytes of trace, and compresses within a few percent of the slower levels.
const LEVEL: i32 = 6;
/// The most compression threads. More would only use more memory.
const THREADS_MAX: usize = 8;

/// Why writing the packed file failed.
pub(super) enum Failed {
    Reading(PathBuf, io::Error),
    Writing(io::Error),
    /// The file's length has changed since it was listed.
    Changed(PathBuf),
}

impl Failed {
    pub(super) fn into_pack_error(self, folder: &Path, to: &Path) -> PackError {
        match self {
            Self::Reading(path, cause) => PackError::Missing { folder: folder.to_owned(), path, cause },
            Self::Writing(cause) => PackError::Write { path: to.to_owned(), cause },
            Self::Changed(path) => PackError::Changed { folder: folder.to_owned(), path },
        }
    }
}

/// The name in the archive of the file with this number.
pub(super) fn content_name(number: usize) -> String {
    format!("{CONTENTS}/{number:05}")
}

/// Fills the empty `file`, and returns its length.
pub(super) fn write(
    file: &mut (impl Read + Write + Seek),
    index: &mut Index,
    members: &[Member],
    progress: &mut dyn FnMut(u64),
) -> Result<u64, Failed> {
    let write = Failed::Writing;
    file.write_all(&[0; HEAD_BYTES]).map_err(write)?;
    let unpacked = write_body(file, index, members, progress)?;
    file.seek(SeekFrom::Start(HEAD_BYTES as u64)).map_err(write)?;
    let sum = checksum(&mut *file).map_err(write)?;
    let packed = file.stream_position().map_err(write)? - HEAD_BYTES as u64;
    file.rewind().map_err(write)?;
    file.write_all(&Head { packed, unpacked, checksum: sum }.to_bytes()).map_err(write)?;
    Ok(packed + HEAD_BYTES as u64)
}

fn write_body(
    file: &mut impl Write,
    index: &mut Index,
    members: &[Member],
    progress: &mut dyn FnMut(u64),
) -> Result<u64, Failed> {
    let write = Failed::Writing;
    let mut encoder = zstd::Encoder::new(BufWriter::new(file), LEVEL).map_err(write)?;
    encoder.include_checksum(true).map_err(write)?;
    let threads = thread::available_parallelism().map_or(1, |count| count.get().min(THREADS_MAX));
    encoder.multithread(threads as u32).map_err(write)?;
    let (encoder, bytes) = archive(encoder, index, members, progress)?;
    encoder.finish().and_then(|mut file| file.flush()).map_err(write)?;
    Ok(bytes)
}

/// Writes the tar archive. Returns the writer, and the archive's length.
pub(super) fn archive<W: Write>(
    to: W,
    index: &mut Index,
    members: &[Member],
    progress: &mut dyn FnMut(u64),
) -> Result<(W, u64), Failed> {
    let write = Failed::Writing;
    let mut archive = tar::Builder::new(CountingWriter { inner: to, bytes: 0 });
    let json = index.to_json();
    append(&mut archive, INDEX, json.len() as u64, json.as_bytes()).map_err(write)?;
    for member in members {
        let reading = |cause| Failed::Reading(member.source.clone(), cause);
        let source = File::open(&member.source).map_err(reading)?;
        let mut source = ProgressReader { inner: source.take(member.bytes), bytes: 0, progress };
        append(&mut archive, &member.name, member.bytes, &mut source).map_err(write)?;
        if source.bytes != member.bytes {
            return Err(Failed::Changed(member.source.clone()));
        }
    }
    let counted = archive.into_inner().map_err(write)?;
    Ok((counted.inner, counted.bytes))
}

fn append(archive: &mut tar::Builder<impl Write>, name: &str, bytes: u64, content: impl Read) -> io::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_size(bytes);
    archive.append_data(&mut header, name, content)
}

/// A writer that counts the bytes written.
struct CountingWriter<W> {
    inner: W,
    bytes: u64,
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// A reader that counts the bytes read and reports them to `progress`.
struct ProgressReader<'a, R> {
    inner: R,
    bytes: u64,
    progress: &'a mut dyn FnMut(u64),
}

impl<R: Read> Read for ProgressReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(into)?;
        self.bytes += read as u64;
        (self.progress)(read as u64);
        Ok(read)
    }
}
