//! A running handler under relive, from its admission to the end of its reply.
//!
//! hyper drops a handler when its caller goes away. A recording then notes how far the handler had come, and a replay
//! stops it there.

use super::Response;
use crate::body::{self, Next};
use crate::check::Checker;
use crate::headers;
use crate::paced::Paced;
use crate::plan::{Cancellation, Cut};
use crate::task::{Context, Task};
use crate::tracker::{self, Tracker};
use http_body::Body as _;
use relive_interface::RpcEvent;
use relive_tape::rpc::Note;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::{Poll, ready};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::body::Body;

pub(super) struct Handler {
    task: Arc<Task>,
    tracker: Tracker,
    reading: Arc<Reading>,
    /// Bytes of the reply, once the handler has returned its headers.
    sent: Option<u64>,
    stage: Stage,
    /// For the reply.
    checker: Option<Checker>,
    /// In a replay: where the recording cancelled the handler.
    cancellation: Option<Cancellation>,
    _permit: Option<OwnedSemaphorePermit>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Waiting,
    /// A handler that is dropped in this stage has panicked.
    Polled,
    Ended,
}

/// How far the request has been read. The handler may have passed it to another task.
#[derive(Default)]
struct Reading {
    bytes: AtomicU64,
    has_ended: AtomicBool,
    is_dropped: AtomicBool,
    /// The handler has been cancelled, and its note says how far the request had been read by then.
    is_cancelled: AtomicBool,
}

impl Handler {
    pub(super) fn new(task: Arc<Task>, checker: Option<Checker>, permit: Option<OwnedSemaphorePermit>) -> Self {
        let cancellation = task.history().notes.cancellation;
        let tracker = Tracker::new(cancellation.map(|cancellation| cancellation.point));
        Self {
            task,
            tracker,
            reading: Arc::default(),
            sent: None,
            stage: Stage::Waiting,
            checker,
            cancellation,
            _permit: permit,
        }
    }

    pub(super) fn watch_request(&self, body: Body, checker: Option<Checker>) -> Body {
        let mut cut = self.task.history().notes.cut_request.take();
        if cut.is_some() || self.cancellation.is_some() {
            self.task.log(RpcEvent::Abandoned, "");
        }
        // hyper shows a reset as a regular end, so the caller may have sent more than the checksum covers.
        if checker.is_some()
            && let Some(Cancellation { has_read_all: true, received, .. }) = self.cancellation
        {
            cut.get_or_insert(Cut { bytes: received, status: None });
        }
        let limit = self.cancellation.filter(|it| !it.has_read_all).map(|cancellation| cancellation.received);
        let body = Paced::new(body, self.task.journal.is_paced());
        let mut request =
            Request { body, task: Arc::clone(&self.task), reading: Arc::clone(&self.reading), cut, limit };
        match checker {
            Some(checker) => checker.incoming(move |context| request.poll(context)),
            None => body::from_fn(move |context| request.poll(context)),
        }
    }

    /// Runs the handler's future. Returns `None` if a replay stops it as recorded.
    pub(super) async fn run<E>(
        &mut self,
        future: impl Future<Output = Result<Response, E>>,
    ) -> Option<Result<Response, E>> {
        let mut future = std::pin::pin!(future);
        let result =
            std::future::poll_fn(|context| match self.poll(context, |context| future.as_mut().poll(context)) {
                Poll::Pending if self.is_at_cancellation() => Poll::Ready(None),
                polled => polled.map(Some),
            });
        let result = result.await?;
        self.sent = Some(0);
        match &result {
            Ok(response) if !response.body().is_end_stream() => self.task.log(RpcEvent::Headers, ""),
            result => self.end(result.as_ref().ok().map(Response::headers)),
        }
        Some(result)
    }

    /// Lets the reply keep the handler alive, and names the processor in it.
    pub(super) fn watch_reply(self, mut response: Response) -> Response {
        response.headers_mut().insert(headers::PROCESSOR, http::HeaderValue::from_static(self.task.journal.name));
        response.map(|body| Body::new(Reply { body, handler: self }))
    }

    /// The reply is complete. The timeline must show this before the caller can see it.
    fn end(&mut self, headers: Option<&http::HeaderMap>) {
        if let Some(checker) = &mut self.checker {
            checker.end(headers);
        }
        self.stage = Stage::Ended;
        self.task.log(RpcEvent::End, "");
    }

    fn poll<T>(
        &mut self,
        context: &std::task::Context<'_>,
        poll: impl FnOnce(&mut std::task::Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.stage = Stage::Polled;
        let polled = Context::Task(Arc::clone(&self.task)).enter(|| self.tracker.poll(context, poll));
        self.stage = Stage::Waiting;
        polled
    }

    fn is_at_cancellation(&self) -> bool {
        self.cancellation.is_some_and(|it| {
            let Reading { bytes, has_ended, is_dropped, .. } = &*self.reading;
            let has_read = bytes.load(Relaxed) >= it.received && has_ended.load(Relaxed) >= it.has_read_all;
            // A reply is identified by its bytes. Its request may be read by another task, which does not wake this
            // one.
            match it.sent {
                None => self.tracker.is_at_end() && (has_read || is_dropped.load(Relaxed)),
                Some(_) => self.sent >= it.sent && self.tracker.point.steps >= it.point.steps,
            }
        })
    }
}

impl Drop for Handler {
    fn drop(&mut self) {
        let Reading { bytes, has_ended, .. } = &*self.reading;
        if self.task.history().notes.has_panicked && self.stage == Stage::Ended {
            self.task.journal.diverge(format_args!("handler {} returns, but panicked in the recording", self.task.id));
        }
        if self.stage != Stage::Ended {
            self.task.log(RpcEvent::End, "");
        }
        self.task.event(match self.stage {
            Stage::Ended => None,
            Stage::Polled => Some(Note::Panicked),
            Stage::Waiting => {
                self.reading.is_cancelled.store(true, Relaxed);
                let (received, has_read_all) = (bytes.load(Relaxed), has_ended.load(Relaxed));
                Some(Note::Cancelled { point: self.tracker.point, received, has_read_all, sent: self.sent })
            }
        });
    }
}

/// The body of the handler's request.
struct Request {
    body: Paced,
    task: Arc<Task>,
    reading: Arc<Reading>,
    /// In a replay: where the request broke off.
    cut: Option<Cut>,
    /// In a replay: how much had arrived when the handler was cancelled.
    limit: Option<u64>,
}

impl Request {
    fn poll(&mut self, context: &mut std::task::Context<'_>) -> Poll<Next> {
        if self.reading.has_ended.load(Relaxed) {
            return Poll::Ready(None);
        }
        tracker::touch_network();
        if self.body.is_held_back() {
            return Poll::Pending;
        }
        let received = self.reading.bytes.load(Relaxed);
        // A task that outlives a cancelled handler reads on to the cut.
        let left = self.cut.as_ref().map(|cut| cut.bytes).or(self.limit).map_or(u64::MAX, |limit| limit - received);
        let mut next = match (left, &self.cut) {
            (0, Some(cut)) => cut.status.clone().map(Err),
            (0, None) => return Poll::Pending,
            _ => ready!(self.body.poll(context, left)),
        };
        match (body::data_length(&next), &mut next) {
            (Some(length), _) => self.reading.bytes.store(received + length, Relaxed),
            (None, Some(Err(status))) if left > 0 => {
                if self.task.is_replayed() {
                    let (id, cause) = (&self.task.id, status.message());
                    let difference =
                        format!("the request of handler {id} breaks off earlier than in the recording: {cause}");
                    self.task.journal.describe_wait(&id.to_string(), Some(difference));
                    self.limit = Some(received);
                    self.cut = None;
                    return Poll::Pending;
                }
                let stored = headers::store(status);
                *status = headers::restore(&stored, None);
                self.task.journal.store(&self.task.record(Note::RequestCut { received, status: Some(stored) }));
            }
            (None, _) if self.reading.is_cancelled.load(Relaxed) => {
                self.task.journal.store(&self.task.record(Note::RequestCut { received, status: None }));
            }
            (None, _) => {}
        }
        if self.body.is_on {
            tracker::step(body::data_length(&next).unwrap_or(1));
        }
        self.reading.has_ended.store(body::data_length(&next).is_none(), Relaxed);
        Poll::Ready(next)
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        self.reading.is_dropped.store(true, Relaxed);
    }
}

/// The body of the handler's reply. The body is dropped first, while the handler still holds its permit.
struct Reply {
    body: Body,
    handler: Handler,
}

impl http_body::Body for Reply {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut std::task::Context<'_>) -> Poll<Next> {
        let Self { body, handler } = &mut *self;
        if handler.stage == Stage::Ended || handler.is_at_cancellation() {
            return Poll::Ready(None);
        }
        let next = match handler.poll(context, |context| body::poll_next(body, context)) {
            Poll::Pending if handler.is_at_cancellation() => return Poll::Ready(None),
            polled => ready!(polled),
        };
        if let Some(checker) = &mut handler.checker {
            checker.observe(&next);
        }
        handler.sent = handler.sent.map(|sent| sent + body::data_length(&next).unwrap_or(0));
        if body::data_length(&next).is_none() || body.is_end_stream() {
            handler.end(None);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.handler.stage == Stage::Ended
    }
}
