//! An MPI log as the launcher prepares it for the runtime of a replay.
//!
//! A recording learns which message a non-blocking receive matched only when the receive completes, possibly in another
//! thread. A replay needs that when the receive is posted. So the launcher sorts those entries by post, as section 5.3
//! of the ATHAPASCAN-0 report does.
//!
//! ```text
//! head · number of matches · number of cancellations · matches (post, source, tag) · cancelled posts · entries
//! ```

use super::{Envelope, HEAD_BYTES, Head};

/// Bytes of a match: its post, source and tag.
pub const MATCH_BYTES: usize = 16;

/// The prepared log of one thread. The lookups must come in ascending order of posts.
#[derive(Clone, Debug, Default)]
pub struct Prepared<'a> {
    /// The state in which the recording left the log.
    pub head: Head,
    matches: &'a [[u8; MATCH_BYTES]],
    cancelled: &'a [[u8; 8]],
    /// The entries as they were recorded.
    pub entries: &'a [u8],
}

impl<'a> Prepared<'a> {
    /// Reads what `write_plans` made. `None` for the empty plan of a thread without a log.
    pub fn read(mut bytes: &'a [u8]) -> Option<Self> {
        let head = Head::read(bytes.split_off(..HEAD_BYTES)?)?;
        let mut count = || Some(u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?) as usize);
        let (matches, cancelled) = (count()?, count()?);
        let matches = bytes.split_off(..matches.checked_mul(MATCH_BYTES)?)?.as_chunks().0;
        let cancelled = bytes.split_off(..cancelled.checked_mul(8)?)?.as_chunks().0;
        Some(Self { head, matches, cancelled, entries: bytes })
    }

    /// The message that the wildcard post with this number matched, if the recording knows.
    #[inline]
    pub fn matched(&mut self, post: u64) -> Option<Envelope> {
        let found = u128::from_le_bytes(*self.matches.first()?);
        (found as u64 == post).then(|| {
            self.matches = &self.matches[1..];
            Envelope { source: (found >> 64) as i32, tag: (found >> 96) as i32 }
        })
    }

    /// Whether the non-blocking receive with this number was cancelled.
    #[inline]
    pub fn was_cancelled(&mut self, post: u64) -> bool {
        let found = self.cancelled.first().is_some_and(|first| u64::from_le_bytes(*first) == post);
        if found {
            self.cancelled = &self.cancelled[1..];
        }
        found
    }
}

/// The bytes of one match.
pub fn match_bytes(post: u64, Envelope { source, tag }: Envelope) -> [u8; MATCH_BYTES] {
    (u128::from(post) | u128::from(source as u32) << 64 | u128::from(tag as u32) << 96).to_le_bytes()
}
