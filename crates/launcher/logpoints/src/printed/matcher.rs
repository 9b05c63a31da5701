//! Searches what the process writes to each descriptor, line by line. A line may take several system calls.

use memchr::memmem;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Inspector;
use relive_checkpoints::inspector::walk::Returned;
use relive_checkpoints::memory::Memory;
use relive_checkpoints::pass::Traps;
use relive_sys::linux::syscall::number::{PWRITE64, PWRITEV, PWRITEV2, SENDMSG, SENDTO, WRITE, WRITEV};
use relive_trace::control::debugger::Moment;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// A row has at most so many bytes of its line before the text, and after it.
const CONTEXT_BYTES: usize = 200;
/// The most bytes that are read at once.
const PIECE_BYTES: u64 = 1 << 16;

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
}

pub(crate) struct Matcher<'a> {
    texts: &'a [String],
    streams: BTreeMap<u64, Stream>,
}

/// Halts at each system call that writes from memory.
pub(crate) fn traps() -> Traps {
    let mut traps = Traps::NONE;
    for number in [WRITE, PWRITE64, SENDTO, WRITEV, PWRITEV, PWRITEV2, SENDMSG] {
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
    pub(crate) fn new(texts: &'a [String]) -> Self {
        Self { texts, streams: BTreeMap::new() }
    }

    /// The lines that match because of the system call at which the process has halted.
    pub(crate) fn at_system_call(
        &mut self,
        inspector: &mut Inspector<'_>,
        at: Moment,
    ) -> Result<Vec<Match>, EngineError> {
        let mut found = Vec::new();
        let Some(call) = inspector.returned_call() else { return Ok(found) };
        let descriptor = u64::from(call.arguments[0] as u32);
        for buffer in buffers(inspector.memory()?, &call).unwrap_or_default() {
            for start in buffer.clone().step_by(PIECE_BYTES as usize) {
                let bytes = inspector.read(start, (buffer.end - start).min(PIECE_BYTES) as usize)?;
                found.extend(self.search(descriptor, at, start, &bytes));
            }
        }
        self.streams.entry(descriptor).or_default().last_write = at;
        Ok(found)
    }

    fn search(&mut self, descriptor: u64, at: Moment, mut address: u64, bytes: &[u8]) -> Vec<Match> {
        let stream = self.streams.entry(descriptor).or_default();
        let mut found = Vec::new();
        for whole in bytes.split_inclusive(|&byte| byte == b'\n') {
            let piece = whole.strip_suffix(b"\n").unwrap_or(whole);
            found.extend(stream.add(piece, self.texts).map(|offset| Match {
                at,
                descriptor,
                previous_write: stream.last_write,
                address: address + offset as u64,
                last_address: address + piece.len() as u64 - 1,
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
    use super::{Matcher, Moment};

    #[test]
    fn the_matches_do_not_depend_on_how_the_output_is_split() {
        let output = format!("a bad, bad line\nba\nd\n{}bad\nbad", "x".repeat(900));
        let texts = ["bad".to_owned()];
        for size in 1..=output.len() {
            let mut matcher = Matcher::new(&texts);
            let pieces = (0..).step_by(size).zip(output.as_bytes().chunks(size));
            let found: Vec<_> =
                pieces.flat_map(|(address, bytes)| matcher.search(1, Moment::START, address, bytes)).collect();
            let found: Vec<_> = found.iter().map(|it| (it.address, it.line.borrow().len())).collect();
            assert_eq!(found, [(4, 15), (923, 203), (927, 3)], "pieces of {size}");
        }
    }
}
