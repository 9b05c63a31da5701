//! The bytes of RPC records. Every field is a varint; a text is its length and its bytes.
//!
//! ```text
//! 0  entry, method, processor, caller's entry, count    defines the next source
//! 1  method                                             unrecorded request
//! 2  processor                                          peer
//! 3  entry                                              defines the next entry point for notes
//! 4  entry's index, length, path                        selects the task of the following notes
//! 5 + tag (below 10)  numbers, bytes                    note
//! 15 0                                                  each later admission ends with two bytes of checksums
//! 15 1  two words                                       totals of a method
//! 15 2  two words                                       number and prefix of an open body
//! 15 3  request, bytes, count, names and values         details of a status, for the selected task
//! 15 tag (from 10 on)  numbers, bytes                   note
//! 16 + 8 * source + mask  differences                   admission
//! ```
//!
//! A source is everything about an admission but the `count` numbers of the identifier: the task's path and the request's
//! number. Those are stored as zigzag differences from the source's previous admission. Bits 0 and 1 of the mask say
//! whether the first two differences are present, and bit 2 whether the others are. An admission takes 2 or 3 bytes.
//!
//! Format 17 adds the records that begin with 15, and sources with an empty entry, which stand for [`Record::Answered`].
//! Words and checksums are no varints; `check.rs` describes them.

use super::{Check, Details, Note, Prefix, Record, RequestId, TaskId, Total};
use crate::{Malformed, take, varint};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

const SOURCE: u64 = 0;
const UNRECORDED: u64 = 1;
const PEER: u64 = 2;
const ENTRY: u64 = 3;
const TASK: u64 = 4;
const NOTE: u64 = 5;
const EXTENDED: u64 = 15;
const ADMISSION: u64 = 16;

// What follows `EXTENDED`, unless it is the tag of a note.
const CHECKED: u64 = 0;
const TOTALS: u64 = 1;
const OPEN: u64 = 2;
const DETAILS: u64 = 3;

/// No identifier that fits into an HTTP header has more numbers.
const NUMBERS_MAX: u64 = 1 << 16;

fn mask_bit(index: usize) -> u64 {
    1 << index.min(2)
}

fn put(out: &mut Vec<u8>, number: u64) {
    varint::write(number, &mut |byte| out.push(byte));
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn put_check(out: &mut Vec<u8>, check: Check) {
    let (kind, words): (u64, &[u64]) = match check {
        Check::Bodies(checksums) => return out.extend(checksums),
        Check::Begin => (CHECKED, &[]),
        Check::Totals(totals) => (TOTALS, &totals.map(Total::to_word)),
        Check::Open(body, prefix) => (OPEN, &[body, prefix.to_word()]),
    };
    put(out, EXTENDED);
    put(out, kind);
    out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
}

fn put_details(out: &mut Vec<u8>, details: &Details) {
    for number in [EXTENDED, DETAILS, details.request] {
        put(out, number);
    }
    put_bytes(out, &details.bytes);
    put(out, details.metadata.len() as u64);
    for (name, value) in &details.metadata {
        put_bytes(out, name.as_bytes());
        put_bytes(out, value);
    }
}

/// Turns the records of one tape into bytes.
#[derive(Debug, Default)]
pub struct Encoder {
    /// For the bytes that define a source: its index and its last numbers.
    sources: BTreeMap<Vec<u8>, (u64, Vec<u64>)>,
    entries: BTreeMap<String, u64>,
    task: Option<TaskId>,
}

impl Encoder {
    /// Appends the bytes of `record` to `out`.
    pub fn encode(&mut self, record: &Record, out: &mut Vec<u8>) {
        match record {
            Record::Admitted { entry, method, request } => self.admission(entry, method, request, out),
            Record::Answered { method, request } => self.admission("", method, request, out),
            Record::Check(check) => put_check(out, *check),
            Record::Details(task, details) => {
                self.select(task, out);
                put_details(out, details);
            }
            Record::Unrecorded(text) | Record::Peer(text) => {
                put(out, if matches!(record, Record::Peer(_)) { PEER } else { UNRECORDED });
                put_bytes(out, text.as_bytes());
            }
            Record::Note(task, note) => {
                self.select(task, out);
                let (tag, numbers, bytes) = note.parts();
                if NOTE + tag < EXTENDED {
                    put(out, NOTE + tag);
                } else {
                    put(out, EXTENDED);
                    put(out, tag);
                }
                for number in numbers {
                    put(out, number);
                }
                if let Ok((_, true)) = Note::shape(tag) {
                    put_bytes(out, bytes);
                }
            }
        }
    }

    /// Appends the bytes of a [`Record::Admitted`] with these fields, or of a [`Record::Answered`] if `entry` is empty.
    pub fn admission(&mut self, entry: &str, method: &str, request: &RequestId, out: &mut Vec<u8>) {
        let (start, count) = (out.len(), request.task.path.len() + 1);
        put(out, SOURCE);
        for text in [entry, method, &request.processor, &request.task.entry] {
            put_bytes(out, text.as_bytes());
        }
        put(out, count as u64);
        let next = self.sources.len() as u64;
        let (index, last) = match self.sources.get_mut(&out[start..]) {
            Some(known) => {
                out.truncate(start);
                known
            }
            None => self.sources.entry(out[start..].to_vec()).or_insert((next, vec![0; count])),
        };
        let numbers = || request.task.path.iter().copied().chain([request.number]);
        let changed = numbers().zip(&*last).enumerate().filter(|(_, (number, last))| number != *last);
        let mask = changed.fold(0, |mask, (at, _)| mask | mask_bit(at));
        put(out, ADMISSION + 8 * *index + mask);
        for (at, (number, last)) in numbers().zip(last).enumerate() {
            if mask & mask_bit(at) != 0 {
                let difference = number.wrapping_sub(*last) as i64;
                put(out, varint::zigzag(difference));
            }
            *last = number;
        }
    }

    fn select(&mut self, task: &TaskId, out: &mut Vec<u8>) {
        if self.task.as_ref() == Some(task) {
            return;
        }
        let next = self.entries.len() as u64;
        let index = *self.entries.entry(task.entry.clone()).or_insert_with(|| {
            put(out, ENTRY);
            put_bytes(out, task.entry.as_bytes());
            next
        });
        for &number in [TASK, index, task.path.len() as u64].iter().chain(&task.path) {
            put(out, number);
        }
        self.task = Some(task.clone());
    }
}

struct Decoder<'a> {
    rest: &'a [u8],
    sources: Vec<([&'a str; 4], u64, Vec<u64>)>,
    entries: Vec<&'a str>,
    is_checked: bool,
    /// The checksums of the admission that was returned last.
    checksums: Option<[u8; 2]>,
    task: Option<TaskId>,
}

/// The records in the bytes of a processor tape. Ends after the first error.
pub fn decode(bytes: &[u8]) -> impl Iterator<Item = Result<Record, Malformed>> {
    let mut decoder = Decoder {
        rest: bytes,
        sources: Vec::new(),
        entries: Vec::new(),
        is_checked: false,
        checksums: None,
        task: None,
    };
    core::iter::from_fn(move || decoder.next().inspect_err(|_| decoder.rest = &[]).transpose())
}

impl<'a> Decoder<'a> {
    fn next(&mut self) -> Result<Option<Record>, Malformed> {
        if let Some(checksums) = self.checksums.take() {
            return Ok(Some(Record::Check(Check::Bodies(checksums))));
        }
        while !self.rest.is_empty() {
            match self.number()? {
                SOURCE => {
                    let texts = [self.text()?, self.text()?, self.text()?, self.text()?];
                    let count = self.number()?;
                    self.sources.push((texts, count, Vec::new()));
                }
                UNRECORDED => return Ok(Some(Record::Unrecorded(self.text()?.into()))),
                PEER => return Ok(Some(Record::Peer(self.text()?.into()))),
                ENTRY => {
                    let entry = self.text()?;
                    self.entries.push(entry);
                }
                TASK => {
                    let (index, length) = (self.number()?, self.number()?);
                    let entry = (*self.entries.get(index as usize).ok_or(Malformed)?).into();
                    self.task = Some(TaskId { entry, path: self.numbers(length)? });
                }
                EXTENDED => return self.extended().map(Some),
                head @ NOTE..EXTENDED => return self.note(head - NOTE).map(Some),
                head => return self.admission(head - ADMISSION).map(Some),
            }
        }
        Ok(None)
    }

    fn extended(&mut self) -> Result<Record, Malformed> {
        Ok(match self.number()? {
            CHECKED => {
                self.is_checked = true;
                Record::Check(Check::Begin)
            }
            TOTALS => Record::Check(Check::Totals([self.word()?, self.word()?].map(Total::from_word))),
            OPEN => Record::Check(Check::Open(self.word()?, Prefix::from_word(self.word()?))),
            DETAILS => {
                let mut details =
                    Details { request: self.number()?, bytes: self.bytes()?.to_vec(), metadata: Vec::new() };
                for _ in 0..self.number()? {
                    details.metadata.push((self.text()?.into(), self.bytes()?.to_vec()));
                }
                Record::Details(self.task.clone().ok_or(Malformed)?, details)
            }
            tag if tag >= EXTENDED - NOTE => self.note(tag)?,
            _ => return Err(Malformed),
        })
    }

    fn note(&mut self, tag: u64) -> Result<Record, Malformed> {
        let (count, has_bytes) = Note::shape(tag)?;
        let numbers = self.numbers(count)?;
        let bytes = if has_bytes { self.bytes()? } else { &[] };
        Ok(Record::Note(self.task.clone().ok_or(Malformed)?, Note::from_parts(tag, &numbers, bytes)?))
    }

    fn admission(&mut self, head: u64) -> Result<Record, Malformed> {
        let source = self.sources.get_mut((head / 8) as usize).filter(|(_, count, _)| (2..NUMBERS_MAX).contains(count));
        let ([entry, method, processor, from], count, numbers) = source.ok_or(Malformed)?;
        numbers.resize(*count as usize, 0);
        for (_, number) in numbers.iter_mut().enumerate().filter(|(at, _)| head & mask_bit(*at) != 0) {
            let zigzag = varint::read(&mut self.rest)?;
            *number = number.wrapping_add(varint::unzigzag(zigzag) as u64);
        }
        let (&number, path) = numbers.split_last().ok_or(Malformed)?;
        let task = TaskId { entry: (*from).into(), path: path.to_vec() };
        let request = RequestId { processor: (*processor).into(), task, number };
        let method = (*method).into();
        let record = match *entry {
            "" => Record::Answered { method, request },
            entry => Record::Admitted { entry: entry.into(), method, request },
        };
        if self.is_checked {
            self.checksums = Some(self.array()?);
        }
        Ok(record)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        take(&mut self.rest, N as u64)?.try_into().map_err(|_| Malformed)
    }

    fn word(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_le_bytes)
    }

    fn number(&mut self) -> Result<u64, Malformed> {
        Ok(varint::read(&mut self.rest)?)
    }

    fn numbers(&mut self, count: u64) -> Result<Vec<u64>, Malformed> {
        (0..count).map(|_| self.number()).collect()
    }

    fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.number()?;
        take(&mut self.rest, length)
    }

    fn text(&mut self) -> Result<&'a str, Malformed> {
        core::str::from_utf8(self.bytes()?).map_err(|_| Malformed)
    }
}
