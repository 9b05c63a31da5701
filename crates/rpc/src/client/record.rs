//! A call while it is recorded. One that succeeds leaves no record; one that fails or is dropped notes how far it came.

use super::call::{Call, on_network};
use super::{Request, Response, checked, classify, is_trailers_only};
use crate::body::{self, Next};
use crate::paced::Paced;
use crate::{BoxFuture, check, headers, tracker};
use relive_tape::rpc::{self, Note, Record};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

/// In the count of bytes sent: the count has been recorded, so no more may be sent.
const FROZEN: u64 = 1 << 63;

struct Recorder {
    call: Call,
    sent: Arc<AtomicU64>,
    /// Bytes of the reply, once its headers have come.
    received: Option<u64>,
}

pub(super) fn start<F: Future<Output = Result<Response, Status>> + Send + 'static>(
    call: Call,
    request: Request,
    send: impl FnOnce(Request) -> F,
) -> BoxFuture<Result<Response, Status>> {
    let mut recorder = Recorder { call, sent: Arc::default(), received: None };
    let uri = request.uri().clone();
    let response = send(request.map(|body| counted(body, Arc::clone(&recorder.sent))));
    Box::pin(async move {
        let result = on_network(response).await;
        let has_layer = result.as_ref().is_ok_and(|response| response.headers().contains_key(headers::PROCESSOR));
        let response = classify(result, &recorder.call.task).map_err(|status| recorder.fail(&status))?;
        let journal = recorder.call.task.journal;
        let mut checker = None;
        if !has_layer {
            [_, checker] = check::begin(journal, None, uri.path(), &recorder.call.id);
        }
        if is_trailers_only(&response) {
            recorder.call.end(None);
            return Ok(checked(response, checker));
        }
        tracker::step(1);
        recorder.received = Some(0);
        let response = response.map(|reply| {
            let mut reply = Paced::new(reply, true);
            body::from_fn(move |context| recorder.poll_reply(&mut reply, context))
        });
        Ok(checked(response, checker))
    })
}

fn counted(mut request: Body, sent: Arc<AtomicU64>) -> Body {
    body::from_fn(move |context| {
        let next = ready!(body::poll_next(&mut request, context));
        let is_frozen = sent.fetch_add(body::data_length(&next).unwrap_or(0), Ordering::Relaxed) & FROZEN != 0;
        Poll::Ready(if is_frozen { Some(Err(Status::cancelled("the call has ended"))) } else { next })
    })
}

impl Recorder {
    fn poll_reply(&mut self, reply: &mut Paced, context: &mut Context<'_>) -> Poll<Next> {
        if !self.call.is_open {
            return Poll::Ready(None);
        }
        tracker::touch_network();
        let next = ready!(reply.poll(context, u64::MAX));
        match (body::data_length(&next), &next) {
            (Some(length), _) => {
                tracker::step(length);
                self.received = self.received.map(|received| received + length);
            }
            (None, Some(Err(status))) => return Poll::Ready(Some(Err(self.fail(status)))),
            (None, _) => self.call.end(None),
        }
        Poll::Ready(next)
    }

    fn fail(&mut self, status: &Status) -> Status {
        let stored = headers::store(status);
        let task = &self.call.task;
        let details = headers::store_details(status, self.call.id.number);
        let shown = headers::restore(&stored, details.as_ref());
        if let Some(details) = details {
            task.journal.store(&Record::Details(task.id.clone(), details));
        }
        self.call.end(Some(self.note(Some(stored))));
        shown
    }

    fn note(&self, status: Option<rpc::Status>) -> Note {
        let request = self.call.id.number;
        match self.received {
            None => Note::Failed { request, sent: self.sent.fetch_or(FROZEN, Ordering::Relaxed), status },
            Some(received) => Note::ReplyCut { request, received, status },
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        if self.call.is_open {
            self.call.abandon(Some(self.note(None)));
        }
    }
}
