//! Records checksums of requests and replies, and compares them in a replay.
//!
//! The server checks both bodies: the request as its handler reads it, and the reply as the handler produces it. A
//! client checks only the replies of servers without the layer. [`relive_tape::rpc::Check`] describes the records.

mod digest;
mod messages;
mod record;
mod replay;
#[cfg(test)]
mod tests;

pub(crate) use record::{Fields, begin};
pub(crate) use replay::Expectations;

use crate::body::{self, Next};
use crate::journal::Journal;
use bytes::Bytes;
use digest::Digest;
use http::HeaderMap;
use http_body::Frame;
use messages::Messages;
use relive_tape::rpc::Total;
use std::task::{Context, Poll, ready};
use tonic::body::Body;

/// The checkers of a request and its reply; `None` where there is nothing to record or compare.
pub(crate) type Checkers = [Option<Checker>; 2];

/// Follows one body.
pub(crate) struct Checker {
    journal: &'static Journal,
    messages: Messages,
    mode: Mode,
}

enum Mode {
    Record(record::Place),
    Replay(replay::Expected),
    Ended,
}

/// Adds the body with this number. The number goes into the sums, so that two bodies cannot swap their contents.
fn add_to_total(total: &mut Total, body: u64, digest: Digest) {
    let digest = digest.then(Digest::of_word(body));
    total.bodies = total.bodies.wrapping_add(1);
    total.order = total.order.wrapping_add(digest.order as u16);
    total.content = total.content.wrapping_add(digest.content as u32);
}

impl Checker {
    fn new(journal: &'static Journal, mode: Mode) -> Self {
        Self { journal, messages: Messages::default(), mode }
    }

    /// Checks a whole frame, or the end of the body.
    pub(crate) fn observe(&mut self, next: &Next) {
        match next {
            None => self.end(None),
            Some(Err(_)) => self.mode = Mode::Ended,
            Some(Ok(frame)) => {
                let Some(mut data) = frame.data_ref().map(|data| &data[..]) else {
                    return self.end(frame.trailers_ref());
                };
                while !data.is_empty() {
                    self.take(&mut data);
                }
            }
        }
    }

    /// The body has reached its regular end, with the status in `headers`.
    pub(crate) fn end(&mut self, headers: Option<&HeaderMap>) {
        let mode = std::mem::replace(&mut self.mode, Mode::Ended);
        if let Some(headers) = headers {
            self.messages.add_status(headers);
        }
        match mode {
            Mode::Record(place) => place.store_end(self.journal, self.messages.digest),
            Mode::Replay(expected) => expected.compare_end(self.journal, &self.messages),
            Mode::Ended => {}
        }
    }

    fn take(&mut self, data: &mut &[u8]) {
        if !self.messages.take(data) {
            return;
        }
        match &mut self.mode {
            Mode::Record(place) => place.store_prefix(self.journal, &self.messages),
            Mode::Replay(expected) => expected.compare_prefix(self.journal, &self.messages),
            Mode::Ended => {}
        }
    }

    /// Checks the frames that `poll` receives. The result has at most one message in a frame, so a reader that stops
    /// early has had the same messages checked in every run.
    pub(crate) fn incoming(
        mut self,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<Next> + Send + Unpin + 'static,
    ) -> Body {
        let mut unread = Bytes::new();
        body::from_fn(move |context| {
            if unread.is_empty() {
                match ready!(poll(context)) {
                    Some(Ok(frame)) if frame.is_data() => unread = frame.into_data().unwrap_or_default(),
                    last => {
                        self.observe(&last);
                        return Poll::Ready(last);
                    }
                }
            }
            let mut rest = &unread[..];
            self.take(&mut rest);
            let taken = unread.len() - rest.len();
            Poll::Ready(Some(Ok(Frame::data(unread.split_to(taken)))))
        })
    }
}
