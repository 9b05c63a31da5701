//! Encodes races in the record format that `relive-race-reports` reads.
//!
//! The format is described in the table at the top of `crates/launcher/race-reports/src/wire.rs`, whose tests read what is written
//! here.

use super::blocks::Block;
use super::report_limit::RacingPair;
use super::{Operation, Origin, Record};
use crate::{access_tool, thread_names, tls};
use alloc::vec::Vec;
use core::ops::Range;
use relive_happens_before::{Kind, Touch};
use relive_rt::state::thread;
use relive_sys::linux::maps;
use relive_trace::layout::NONE;
use relive_trace::races::result_file::{MAGIC, VERSION, tag};

fn record(words: &mut Vec<u64>, tag: u64, content: &[u64]) {
    words.extend_from_slice(&[tag, content.len() as u64]);
    words.extend_from_slice(content);
}

fn text(words: &mut Vec<u64>, text: &[u8]) {
    bytes(words, tag::TEXT, text);
}

fn bytes(words: &mut Vec<u64>, tag: u64, bytes: &[u8]) {
    words.extend_from_slice(&[tag, 1 + bytes.len().div_ceil(8) as u64, bytes.len() as u64]);
    words.extend(bytes.chunks(8).map(|bytes| {
        let mut word = [0; 8];
        word[..bytes.len()].copy_from_slice(bytes);
        u64::from_le_bytes(word)
    }));
}

/// Encodes the file header.
pub(super) fn header() -> Vec<u64> {
    let mut words = Vec::new();
    record(&mut words, tag::HEADER, &[MAGIC, VERSION]);
    words
}

/// Encodes the mapped code files. The launcher reads the files to derive their load bias from these mappings.
pub(super) fn modules() -> Vec<u64> {
    let mut words = Vec::new();
    maps::each_file_of_code(|range, offset, path| {
        let (start, end) = (range.start as u64, range.end as u64);
        let storage = tls::offset_for_code(&(start..end));
        record(&mut words, tag::MODULE, &[start, end, start.wrapping_sub(offset as u64), storage]);
        text(&mut words, path.strip_suffix(&[0]).unwrap_or(path));
    });
    words
}

/// Encodes a thread's creator, stack, thread pointer and the name that the program gave it. The launcher adds its name
/// in the thread tree.
pub(super) fn thread(words: &mut Vec<u64>, number: u32, created: Option<&Origin>, stack: &Range<u64>) {
    let creator = created.map_or(NONE, |created| created.thread);
    let pointer = thread::handle_of(number) as u64;
    record(words, tag::THREAD, &[u64::from(number), u64::from(creator), stack.start, stack.end, pointer]);
    text(words, b"");
    thread_names::with(number, |label| text(words, label));
    if let Some(created) = created {
        record(words, tag::SNAPSHOT, &created.stack);
    }
}

/// Encodes the heap block that contains the bytes of the preceding race.
pub(super) fn block(words: &mut Vec<u64>, start: u64, block: &Block) {
    record(words, tag::BLOCK, &[start, block.size]);
    for origin in [Some(&block.allocated), block.freed.as_ref()].into_iter().flatten() {
        record(words, tag::ORIGIN, &[u64::from(origin.thread)]);
        record(words, tag::SNAPSHOT, &origin.stack);
    }
}

/// Encodes the call that has completed the pending buffer of the race with this number.
pub(super) fn completion(words: &mut Vec<u64>, race: u64, call: &Origin) {
    record(words, tag::COMPLETION, &[race]);
    record(words, tag::ORIGIN, &[u64::from(call.thread)]);
    record(words, tag::SNAPSHOT, &call.stack);
}

/// Encodes a race with its two accesses.
pub(super) fn race(words: &mut Vec<u64>, pair: &RacingPair, certain: bool, accesses: [&Record; 2]) {
    let kind = match pair.kind {
        Kind::Accesses => 0,
        Kind::Free | Kind::Freed | Kind::Frees => 1,
        Kind::UseAfterFree | Kind::DoubleFree => 2,
        Kind::ForeignUnlock => 3,
        Kind::DestroyedLocked => 4,
        Kind::PendingBuffer => 5,
    };
    let certainty = match (pair.perhaps_atomic, certain) {
        (true, _) => 2,
        (false, true) => 0,
        (false, false) => 1,
    };
    let bytes = pair.bytes >> pair.bytes.trailing_zeros();
    record(words, tag::RACE, &[pair.address(), bytes, kind, certainty, 1]);
    let kinds = match pair.kind {
        Kind::ForeignUnlock => [6, 7],
        Kind::DestroyedLocked => [6, 8],
        Kind::PendingBuffer => [if accesses[0].touch == Touch::Read { 9 } else { 10 }, access_kind(accesses[1])],
        _ => accesses.map(access_kind),
    };
    for (access, kind) in accesses.into_iter().zip(kinds) {
        encode_access(words, pair, access, kind);
    }
}

fn access_kind(access: &Record) -> u64 {
    match access.touch {
        Touch::Read if access.content.is_object || access_tool::uses_object(access.stack[0]) => 5,
        Touch::Read | Touch::PlainRead => 0,
        Touch::Write | Touch::Update => 1,
        Touch::Locked => 3,
        Touch::Free => 4,
    }
}

/// Packs both execution counts into one word. The launcher requested them and knows which belongs to the access.
fn passes(passes: [u64; 2]) -> u64 {
    let [first, second] = passes.map(|count| count.min(u32::MAX.into()));
    first | second << 32
}

fn encode_access(words: &mut Vec<u64>, pair: &RacingPair, access: &Record, kind: u64) {
    // For a record that stands for several accesses, the racing bytes are known but their values are not.
    let (address, value) = if access.several { (pair.address(), None) } else { (access.address, access.content.value) };
    let (known, value) = value.map_or((0, 0), |value| (1, value));
    let thread = u64::from(access.thread);
    let content = [thread, access.event, passes(access.passes), kind, address, access.size, known, value, 0];
    record(words, tag::ACCESS, &content);
    record(words, tag::SNAPSHOT, &access.stack);
    let racing = access.content.racing(pair.line, pair.bytes);
    if !racing.is_empty() && !access.several {
        bytes(words, tag::CONTENT, racing);
    }
    for held in &access.locks {
        record(words, tag::LOCK, &[held.key, u64::from(held.shared)]);
        record(words, tag::SNAPSHOT, &held.taken);
    }
    for (side, operation) in [(0, access.before), (1, access.after)] {
        if let Some(Operation { event, kind, key }) = operation {
            record(words, tag::SYNC, &[side, event, key]);
            text(words, kind.name().as_bytes());
        }
    }
}
