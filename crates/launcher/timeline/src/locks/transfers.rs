//! The MPI receives without a message, and the messages that were not received, in the report of a hang.

use super::Stack;
use crate::model::{self, Size, Timeline};
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt::Write;

/// How many different ones the text lists.
const LISTED_MAX: usize = 16;

/// Equal sends or receives that follow each other.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(super) struct Transfer {
    /// The MPI function.
    function: String,
    /// The sender's rank in `MPI_COMM_WORLD`; null for a wildcard.
    source: Option<u32>,
    /// The receiver's rank in `MPI_COMM_WORLD`.
    destination: u32,
    /// The tag; null for a wildcard.
    tag: Option<i32>,
    /// The communicator's number; 0 for `MPI_COMM_WORLD`.
    communicator: usize,
    /// The size, if it is known in bytes.
    bytes: Option<u64>,
    /// The size, if it is known in elements, as in a trace of `--messages`.
    elements: Option<u64>,
    /// How many there are.
    times: usize,
    /// Where the call was made.
    stack: Stack,
}

/// The sends, or else the receives, that have no partner.
pub(super) fn of(timeline: &Timeline, is_send: bool) -> Vec<Transfer> {
    let mut all: Vec<model::Transfer> = timeline.transfers.iter().copied().filter(|it| it.is_send == is_send).collect();
    all.sort_by_key(|transfer| (transfer.destination, transfer.source));
    let describe = |equal: &[model::Transfer]| {
        let model::Transfer { source, destination, tag, communicator, size, function, site, .. } = equal[0];
        Transfer {
            function: timeline.object_name(function),
            source,
            destination,
            tag,
            communicator,
            bytes: if let Some(Size::Bytes(count)) = size { Some(count) } else { None },
            elements: if let Some(Size::Elements(count)) = size { Some(count) } else { None },
            times: equal.len(),
            stack: Stack(timeline.names.frames(site).to_vec()),
        }
    };
    all.chunk_by(PartialEq::eq).map(describe).collect()
}

/// Appends `all` under `heading`, if there are any.
pub(super) fn list(text: &mut String, heading: &str, all: &[Transfer]) {
    if !all.is_empty() {
        let _ = writeln!(text, "{heading}:");
    }
    for transfer in all.iter().take(LISTED_MAX) {
        let source = transfer.source.map_or("any rank".to_owned(), |rank| format!("rank {rank}"));
        let tag = transfer.tag.map_or("any tag".to_owned(), |tag| format!("tag {tag}"));
        let _ = write!(text, "  {} from {source} to rank {}, {tag}", transfer.function, transfer.destination);
        if let Some(size) = transfer.bytes.map(Size::Bytes).or(transfer.elements.map(Size::Elements)) {
            let _ = write!(text, ", {size}");
        }
        if transfer.communicator != 0 {
            let _ = write!(text, ", communicator {}", transfer.communicator);
        }
        if transfer.times > 1 {
            let _ = write!(text, ", {} times", transfer.times);
        }
        text.push('\n');
        if !transfer.stack.0.is_empty() {
            let _ = writeln!(text, "   {}", transfer.stack.at());
        }
    }
    if all.len() > LISTED_MAX {
        let _ = writeln!(text, "  and {} more", all.len() - LISTED_MAX);
    }
}
