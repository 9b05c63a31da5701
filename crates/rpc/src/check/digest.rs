//! Checksums of protobuf messages, computed without their schema. Traces hold them, so they must never change.
//!
//! prost writes a `HashMap` in an order that differs in every process. On the wire a map is a run of fields with one
//! tag, each a message with at most a field 1 and a field 2. The checksums of such a run are added up, and everything
//! else is chained in order. A length-delimited field counts as a nested message if it parses as one.
//!
//! A repeated message with only those two fields looks the same as a map. A second checksum therefore keeps the order,
//! so that a replay can say when nothing else differs.

use twox_hash::XxHash3_64;

/// prost decodes no deeper messages.
const DEPTH_MAX: u32 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Digest {
    /// Independent of the order of map entries.
    pub(super) content: u64,
    pub(super) order: u64,
}

/// Chains `word` to `state`. With either argument fixed this is a bijection, so one difference never cancels out.
fn mix(state: u64, word: u64) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    // The first product keeps a small change of a value from cancelling one of its tag.
    let product = (state.wrapping_add(1).wrapping_mul(ODD) ^ word).wrapping_mul(ODD);
    let product = (product ^ product >> 32).wrapping_mul(ODD);
    product ^ product >> 32
}

impl Digest {
    pub(super) fn of_word(word: u64) -> Self {
        Self { content: word, order: word }
    }

    pub(super) fn of_bytes(bytes: &[u8]) -> Self {
        Self::of_word(XxHash3_64::oneshot(bytes))
    }

    /// Accepts any bytes, because a service may have another codec.
    pub(super) fn of_message(bytes: &[u8]) -> Self {
        delimited(bytes, 0).digest
    }

    pub(super) fn then(self, next: Self) -> Self {
        Self { content: mix(self.content, next.content), order: mix(self.order, next.order) }
    }

    /// The checksum that each body has on the tape; never 0.
    pub(super) fn short(self) -> u8 {
        (self.content % 255) as u8 + 1
    }
}

/// The value of a field.
struct Value {
    digest: Digest,
    may_be_entry: bool,
}

#[inline(always)]
fn delimited(bytes: &[u8], depth: u32) -> Value {
    message(bytes, depth).unwrap_or_else(|| Value { digest: Digest::of_bytes(bytes), may_be_entry: false })
}

fn message(mut rest: &[u8], depth: u32) -> Option<Value> {
    if depth > DEPTH_MAX {
        return None;
    }
    let mut digest = Digest::default();
    let mut may_be_entry = true;
    let mut last_number = 0;
    // The tag of the run of entries that the last field belongs to.
    let mut run = None;
    while !rest.is_empty() {
        let tag = varint(&mut rest).filter(|&tag| tag >= 8)?;
        let value = field(tag, &mut rest, depth)?;
        if !value.may_be_entry || run != Some(tag) {
            digest.content = mix(digest.content, 0);
        }
        digest.content = digest.content.wrapping_add(value.digest.content);
        digest.order = mix(digest.order, value.digest.order);
        run = value.may_be_entry.then_some(tag);
        may_be_entry &= (last_number + 1..=2).contains(&(tag >> 3));
        last_number = tag >> 3;
    }
    Some(Value { digest, may_be_entry })
}

/// Takes a value, and chains its `tag` to it.
#[inline(always)]
fn field(tag: u64, rest: &mut &[u8], depth: u32) -> Option<Value> {
    let word = match tag & 7 {
        0 => varint(rest)?,
        1 => u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?),
        2 => {
            let length = usize::try_from(varint(rest)?).ok()?;
            let value = delimited(rest.split_off(..length)?, depth + 1);
            return Some(Value { digest: value.digest.then(Digest::of_word(tag)), ..value });
        }
        // The start and the end of a group.
        3 | 4 => 0,
        5 => u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?).into(),
        _ => return None,
    };
    Some(Value { digest: Digest::of_word(mix(word, tag)), may_be_entry: false })
}

/// Takes a number in its shortest form. Other forms would give two strings of bytes the same checksum.
#[inline(always)]
fn varint(rest: &mut &[u8]) -> Option<u64> {
    let first = *rest.split_off_first()?;
    if first < 0x80 {
        return Some(first.into());
    }
    let mut number = u64::from(first & 0x7f);
    for index in 1..10 {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            let is_shortest = byte != 0 && (index < 9 || byte == 1);
            return is_shortest.then_some(number);
        }
    }
    None
}
