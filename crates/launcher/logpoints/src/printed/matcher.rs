//! Searches what the process writes to each descriptor, line by line. A line may take several system calls.

use super::copies::{self, Copy, Sources};
use memchr::memmem;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Inspector;
use relive_checkpoints::inspector::walk::Returned;
use relive_checkpoints::memory::Memory;
use relive_checkpoints::pass::Traps;
use relive_sys::linux::syscall::number::{CLOSE, CLOSE_RANGE, DUP2, DUP3, LSEEK};
use relive_sys::linux::syscall::number::{PWRITE64, PWRITEV, PWRITEV2, SENDMSG, SENDTO, WRITE, WRITEV};
use relive_trace::control::debugger::Moment;
use relive_trace::manifest::Manifest;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::rc::Rc;

/// A row has at most so many bytes of its line before the text, and after it.
const CONTEXT_BYTES: usize = 200;
/// The most bytes that are read at once.
const PIECE_BYTES: u64 = 1 << 16;
/// The calls that write from memory, and those after which a descriptor stands for another file.
const WRITES: [usize; 7] = [WRITE, PWRITE64, SENDTO, WRITEV, PWRITEV, PWRITEV2, SENDMSG];
const CLOSES: [usize; 4] = [CLOSE, CLOSE_RANGE, DUP2, DUP3];

/// A line that has one of the texts.
pub(crate) struct Match {
    /// The system call that has written the last byte of the text.
    pub(super) at: Moment,
    pub(super) descriptor: u64,
    /// The call before it with this descriptor.
    pub(super) previous_write: Moment,
    /// The addresses of that byte, and of the last one that the call has of the line.
    pub(super) address: u64,
    pub(super) last_address: u64,
    /// The kernel has copied the bytes from a file, so the addresses mean nothing.
    pub(super) is_copied: bool,
    /// The call has written no other line.
    pub(super) is_alone: bool,
    /// Later calls may add to it.
    pub(super) line: Rc<RefCell<Vec<u8>>>,
}

/// The unfinished line of one descriptor.
#[derive(Default)]
struct Stream {
    line: Rc<RefCell<Vec<u8>>>,
    /// If the line has matched, the length at which it is cut.
    limit: Option<usize>,
    last_write: Moment,
    /// The offset in the file after the last write, if that call had one.
    end: Option<u64>,
}

/// The unfinished lines of all descriptors.
struct Streams<'a> {
    texts: &'a [String],
    open: BTreeMap<u64, Stream>,
}

pub(crate) struct Matcher<'a> {
    streams: Streams<'a>,
    sources: Sources<'a>,
    /// What could not be searched.
    pub(crate) notes: Vec<String>,
}

/// Halts at each system call that the matcher needs.
pub(crate) fn traps() -> Traps {
    let mut traps = Traps::NONE;
    for number in WRITES.into_iter().chain(CLOSES).chain(copies::CALLS) {
        traps.syscalls[number / 64] |= 1 << (number % 64);
    }
    traps
}

/// The memory that `call` has written out.
fn buffers(memory: &Memory, call: &Returned) -> Option<Vec<Range<u64>>> {
    let mut left = u64::try_from(call.result).ok()?;
    let [_, address, count, ..] = call.arguments;
    let vector = match call.number {
        WRITEV | PWRITEV | PWRITEV2 => memory.words_up_to(address, 2 * count as u32 as usize),
        SENDMSG => {
            let [_, _, vector, count] = memory.words(address)?;
            memory.words_up_to(vector, 2 * count as u32 as usize)
        }
        _ => vec![address, count],
    };
    let written = |&[start, length]: &[u64; 2]| {
        let length = length.min(left);
        left -= length;
        start..start.saturating_add(length)
    };
    Some(vector.as_chunks().0.iter().map(written).collect())
}

impl Stream {
    /// Adds a `piece` of the line. If the line first matches now, returns the offset in `piece` of the text's last byte.
    fn add(&mut self, piece: &[u8], texts: &[String]) -> Option<usize> {
        let mut line = self.line.borrow_mut();
        let before = line.len();
        line.extend_from_slice(piece);
        if let Some(limit) = self.limit {
            line.truncate(limit);
            return None;
        }
        let end = texts.iter().filter_map(|text| Some(memmem::find(&line, text.as_bytes())? + text.len())).min();
        let kept = CONTEXT_BYTES + texts.iter().map(String::len).max().unwrap_or(0);
        let dropped = end.unwrap_or(line.len()).saturating_sub(kept);
        line.drain(..dropped);
        line.truncate(*self.limit.insert(end? - dropped + CONTEXT_BYTES));
        end?.checked_sub(before + 1)
    }
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(texts: &'a [String], manifest: &'a Manifest) -> Self {
        Self { streams: Streams { texts, open: BTreeMap::new() }, sources: Sources::new(manifest), notes: Vec::new() }
    }

    /// The lines that match because of the system call at which the process has halted.
    pub(crate) fn at_system_call(
        &mut self,
        inspector: &mut Inspector<'_>,
        at: Moment,
    ) -> Result<Vec<Match>, EngineError> {
        let Some(call) = inspector.returned_call().filter(|call| call.result >= 0) else { return Ok(Vec::new()) };
        let [first, second] = [0, 1].map(|index| call.arguments[index] as u32);
        let closed = match call.number {
            number if WRITES.contains(&number) => return self.at_write(inspector, &call, at),
            CLOSE => first..=first,
            CLOSE_RANGE => first..=second,
            DUP2 | DUP3 if first != second => second..=second,
            _ => {
                // Only `SEEK_CUR` with an offset of 0 surely stays where it is.
                if call.number == LSEEK && call.arguments[1..3] != [0, 1] {
                    self.streams.end_line(first.into());
                }
                let copy = self.sources.follow(inspector.memory()?, &call);
                return copy.map_or(Ok(Vec::new()), |copy| self.at_copy(inspector, copy, at));
            }
        };
        self.streams.open.retain(|&descriptor, _| !closed.contains(&(descriptor as u32)));
        self.sources.forget(|descriptor| closed.contains(&descriptor));
        Ok(Vec::new())
    }

    fn at_write(
        &mut self,
        inspector: &mut Inspector<'_>,
        call: &Returned,
        at: Moment,
    ) -> Result<Vec<Match>, EngineError> {
        let descriptor = u64::from(call.arguments[0] as u32);
        let offset = Some(call.arguments[3])
            .filter(|&it| matches!(call.number, PWRITE64 | PWRITEV | PWRITEV2) && it != u64::MAX);
        if self.streams.open.get(&descriptor).is_some_and(|stream| stream.end != offset) {
            self.streams.end_line(descriptor);
        }
        let mut found = Vec::new();
        for buffer in buffers(inspector.memory()?, call).unwrap_or_default() {
            for start in buffer.clone().step_by(PIECE_BYTES as usize) {
                let bytes = inspector.read(start, (buffer.end - start).min(PIECE_BYTES) as usize)?;
                found.extend(self.streams.search(descriptor, at, start, &bytes));
            }
        }
        let stream = self.streams.open.entry(descriptor).or_default();
        stream.last_write = at;
        stream.end = offset.map(|it| it.wrapping_add_signed(call.result));
        Ok(found)
    }

    fn at_copy(&mut self, inspector: &Inspector<'_>, copy: Copy, at: Moment) -> Result<Vec<Match>, EngineError> {
        let mut found = Vec::new();
        match copy.bytes {
            Ok(mut source) => {
                let mut piece = vec![0; PIECE_BYTES as usize];
                while let Ok(count @ 1..) = source.read(&mut piece) {
                    inspector.check_interrupt()?;
                    let matches = self.streams.search(copy.descriptor, at, 1, &piece[..count]);
                    found.extend(matches.into_iter().map(|it| Match { is_copied: true, ..it }));
                }
            }
            Err(note) => {
                self.streams.end_line(copy.descriptor);
                self.notes.push(note);
            }
        }
        Ok(found)
    }
}

impl Streams<'_> {
    /// What is written to `descriptor` next does not follow its last bytes.
    fn end_line(&mut self, descriptor: u64) {
        if let Some(stream) = self.open.get_mut(&descriptor) {
            *stream = Stream { last_write: stream.last_write, ..Stream::default() };
        }
    }

    fn search(&mut self, descriptor: u64, at: Moment, mut address: u64, bytes: &[u8]) -> Vec<Match> {
        let stream = self.open.entry(descriptor).or_default();
        let mut found = Vec::new();
        for whole in bytes.split_inclusive(|&byte| byte == b'\n') {
            let piece = whole.strip_suffix(b"\n").unwrap_or(whole);
            found.extend(stream.add(piece, self.texts).map(|offset| Match {
                at,
                descriptor,
                previous_write: stream.last_write,
                address: address + offset as u64,
                last_address: address + piece.len() as u64 - 1,
                is_copied: false,
                is_alone: whole.len() == bytes.len(),
                line: Rc::clone(&stream.line),
            }));
            if piece.len() < whole.len() {
                *stream = Stream { last_write: stream.last_write, ..Stream::default() };
            }
            address += whole.len() as u64;
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, Moment, Streams};

    #[test]
    fn the_matches_do_not_depend_on_how_the_output_is_split() {
        let output = format!("a bad, bad line\nba\nd\n{}bad\nbad", "x".repeat(900));
        let texts = ["bad".to_owned()];
        for size in 1..=output.len() {
            let mut matcher = Streams { texts: &texts, open: BTreeMap::new() };
            let pieces = (0..).step_by(size).zip(output.as_bytes().chunks(size));
            let found: Vec<_> =
                pieces.flat_map(|(address, bytes)| matcher.search(1, Moment::START, address, bytes)).collect();
            let found: Vec<_> = found.iter().map(|it| (it.address, it.line.borrow().len())).collect();
            assert_eq!(found, [(4, 15), (923, 203), (927, 3)], "pieces of {size}");
        }
    }
}
