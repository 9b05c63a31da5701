//! Hands an incoming body to its reader in steps that do not depend on how the network has divided it.
//!
//! tonic keeps the rest of a frame, and returns further messages from it without asking the body. A replay could then
//! not hold them back from a future whose [`crate::timeout`] expired in the recording. So a frame has at most one
//! message, each byte is a step of the [`tracker`], and so is the end.

use crate::body::{self, Next};
use crate::tracker;
use bytes::Bytes;
use http_body::Frame;
use std::task::{Context, Poll, ready};
use tonic::body::Body;

/// A message begins with a flag for compression and a length of four bytes.
const HEAD_BYTES: usize = 5;

pub(crate) struct Paced {
    body: Body,
    /// `false` in the replay of a tape whose points count whole frames of replies, and no requests.
    pub(crate) is_on: bool,
    unread: Bytes,
    /// The bytes of the present message's head that have been handed out, and those of its data that have not.
    head: Vec<u8>,
    data_left: usize,
}

impl Paced {
    pub(crate) fn new(body: Body, is_on: bool) -> Self {
        Self { body, is_on, unread: Bytes::new(), head: Vec::new(), data_left: 0 }
    }

    /// Whether the running future got no more of any body in the recording. The next future that reads will poll anew.
    pub(crate) fn is_held_back(&self) -> bool {
        self.is_on && tracker::is_at_last_step()
    }

    /// The next frame, with at most `limit` bytes. The caller counts the steps.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>, limit: u64) -> Poll<Next> {
        if !self.is_on {
            let mut next = ready!(body::poll_next(&mut self.body, context));
            body::truncate(&mut next, limit);
            return Poll::Ready(next);
        }
        while self.unread.is_empty() {
            match ready!(body::poll_next(&mut self.body, context)) {
                Some(Ok(frame)) if frame.is_data() => self.unread = frame.into_data().unwrap_or_default(),
                last => return Poll::Ready(last),
            }
        }
        let limit = limit.min(tracker::steps_left()).min(self.unread.len() as u64);
        let length = self.advance(limit as usize);
        Poll::Ready(Some(Ok(Frame::data(self.unread.split_to(length)))))
    }

    /// Passes up to `limit` unread bytes of the present message, and returns their number.
    fn advance(&mut self, limit: usize) -> usize {
        let of_head = limit.min(HEAD_BYTES - self.head.len());
        self.head.extend_from_slice(&self.unread[..of_head]);
        let Some(&[_, ref length @ ..]) = self.head.first_chunk::<HEAD_BYTES>() else { return of_head };
        if of_head > 0 {
            self.data_left = u32::from_be_bytes(*length) as usize;
        }
        let of_data = self.data_left.min(limit - of_head);
        self.data_left -= of_data;
        if self.data_left == 0 {
            self.head.clear();
        }
        of_head + of_data
    }

    /// What the network has not delivered yet.
    pub(crate) fn into_rest(self) -> Body {
        self.body
    }
}

#[cfg(test)]
mod tests {
    use super::Paced;
    use crate::body;
    use bytes::Bytes;
    use http_body::Frame;
    use std::task::{Context, Poll, Waker};

    /// The lengths of the frames that three messages come out in, if they arrive in frames of `size` bytes.
    fn lengths(size: usize, limit: u64) -> Vec<u64> {
        let mut frames = b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x01c".chunks(size).map(Bytes::from_static);
        let mut paced = Paced::new(body::from_fn(move |_| Poll::Ready(frames.next().map(Frame::data).map(Ok))), true);
        let next = || match paced.poll(&mut Context::from_waker(Waker::noop()), limit) {
            Poll::Ready(next) => body::data_length(&next),
            Poll::Pending => None,
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn no_frame_goes_past_the_end_of_a_message() {
        assert_eq!(lengths(100, u64::MAX), [7, 5, 6]);
        assert_eq!(lengths(9, u64::MAX), [7, 2, 3, 6]);
        assert_eq!(lengths(100, 4), [4, 3, 4, 1, 4, 2]);
    }
}
