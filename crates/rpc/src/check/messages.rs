//! Finds the gRPC messages in the frames of a body, however the network has divided them, and chains their checksums.

use super::digest::Digest;
use http::HeaderMap;
use relive_tape::rpc::Prefix;
use std::cell::Cell;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// A message begins with a flag for compression and a length of four bytes.
const HEAD_BYTES: usize = 5;
/// tonic's default limit for a message. No more is reserved on the word of a peer, or kept for reuse.
const RESERVED_BYTES_MAX: usize = 4 << 20;

thread_local! {
    /// An empty buffer. The page faults of a fresh one for each large message would cost more than its checksum.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

#[derive(Default)]
pub(super) struct Messages {
    pub(super) digest: Digest,
    pub(super) count: u64,
    pub(super) is_compressed: bool,
    /// The start of a message that spans frames.
    partial: Vec<u8>,
}

/// The size of the message that begins with `start`, or that of its head while the head is incomplete.
fn size(start: &[u8]) -> usize {
    match start.first_chunk::<HEAD_BYTES>() {
        Some(&[_, ref length @ ..]) => HEAD_BYTES.saturating_add(u32::from_be_bytes(*length) as usize),
        None => HEAD_BYTES,
    }
}

impl Messages {
    /// Takes bytes from `data` up to the end of the next message. Returns whether it has reached that end.
    pub(super) fn take(&mut self, data: &mut &[u8]) -> bool {
        if self.partial.is_empty()
            && let Some(message) = data.split_off(..size(data))
        {
            self.add(message);
            return true;
        }
        while !data.is_empty() {
            if self.partial.is_empty() {
                self.partial = SPARE.take();
            }
            let missing = size(&self.partial) - self.partial.len();
            let (taken, rest) = data.split_at(missing.min(data.len()));
            self.partial.reserve(missing.min(RESERVED_BYTES_MAX));
            self.partial.extend_from_slice(taken);
            *data = rest;
            if self.partial.len() == size(&self.partial) {
                let mut message = std::mem::take(&mut self.partial);
                self.add(&message);
                message.clear();
                message.shrink_to(RESERVED_BYTES_MAX);
                SPARE.set(message);
                return true;
            }
        }
        false
    }

    fn add(&mut self, message: &[u8]) {
        let is_compressed = message[0] != 0;
        let digest = if is_compressed { Digest::of_bytes(message) } else { Digest::of_message(&message[HEAD_BYTES..]) };
        self.digest = self.digest.then(digest);
        self.is_compressed |= is_compressed;
        self.count += 1;
    }

    /// Adds the status in `headers`. Its metadata is left out, because it often has times and random identifiers.
    pub(super) fn add_status(&mut self, headers: &HeaderMap) {
        if headers.get(Status::GRPC_STATUS).is_none_or(|code| code == "0") {
            return;
        }
        for name in [Status::GRPC_STATUS, Status::GRPC_MESSAGE] {
            self.digest =
                self.digest.then(Digest::of_bytes(headers.get(name).map_or(&[], http::HeaderValue::as_bytes)));
        }
        // `Status::from_header_map` would panic on details that are not base64.
        let metadata = MetadataMap::from_headers(headers.clone());
        if let Some(details) = metadata.get_bin("grpc-status-details-bin").and_then(|value| value.to_bytes().ok()) {
            self.digest = self.digest.then(Digest::of_message(&details));
        }
    }

    /// The messages so far; `None` if they are too many for a tape.
    pub(super) fn prefix(&self) -> Option<Prefix> {
        Some(Prefix { messages: self.count.try_into().ok()?, content: self.digest.content as u32 })
    }
}
