//! Small adapters for HTTP bodies.

use bytes::Bytes;
use http_body::{Body as _, Frame};
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;

/// What polling a body yields.
pub(crate) type Next = Option<Result<Frame<Bytes>, Status>>;

pub(crate) fn poll_next(body: &mut Body, context: &mut Context<'_>) -> Poll<Next> {
    Pin::new(body).poll_frame(context)
}

/// The number of data bytes in `next`; `None` if it ends the body.
pub(crate) fn data_length(next: &Next) -> Option<u64> {
    next.as_ref()?.as_ref().ok()?.data_ref().map(|data| data.len() as u64)
}

/// Cuts the data in `next` to at most `limit` bytes.
pub(crate) fn truncate(next: &mut Next, limit: u64) {
    if let Some(data) = next.as_mut().and_then(|frame| frame.as_mut().ok()?.data_mut()) {
        data.truncate(limit.try_into().unwrap_or(usize::MAX));
    }
}

/// A body whose frames come from `poll`.
pub(crate) fn from_fn(poll: impl FnMut(&mut Context<'_>) -> Poll<Next> + Send + Unpin + 'static) -> Body {
    struct FromFn<F>(F);
    impl<F: FnMut(&mut Context<'_>) -> Poll<Next> + Unpin> http_body::Body for FromFn<F> {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Next> {
            (self.0)(context)
        }
    }
    Body::new(FromFn(poll))
}

/// A body whose first frames have been read into memory.
pub(crate) struct Prefetched {
    frames: VecDeque<Next>,
    rest: Body,
    bytes: u64,
    has_ended: bool,
}

impl Prefetched {
    pub(crate) fn new(body: Body) -> Self {
        Self { frames: VecDeque::new(), rest: body, bytes: 0, has_ended: false }
    }

    /// Reads until the body has ended or `limit` bytes are in memory.
    pub(crate) async fn fill(&mut self, limit: u64) {
        while !self.has_ended && self.bytes < limit {
            let next = std::future::poll_fn(|context| poll_next(&mut self.rest, context)).await;
            self.has_ended = data_length(&next).is_none();
            self.bytes += data_length(&next).unwrap_or(0);
            self.frames.push_back(next);
        }
    }

    /// The data that has been read.
    pub(crate) fn data(&self) -> Vec<Bytes> {
        self.frames.iter().filter_map(|next| next.as_ref()?.as_ref().ok()?.data_ref().cloned()).collect()
    }

    pub(crate) fn into_body(self) -> Body {
        if self.frames.is_empty() { self.rest } else { Body::new(self) }
    }
}

impl http_body::Body for Prefetched {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Next> {
        match self.frames.pop_front() {
            Some(next) => Poll::Ready(next),
            None if self.has_ended => Poll::Ready(None),
            None => poll_next(&mut self.rest, context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_empty() && self.rest.is_end_stream()
    }
}
