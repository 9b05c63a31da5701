//! Serves a replayed request.
//!
//! The handler runs in a task of its own, so that it comes exactly as far as in the recording, whenever its caller goes
//! away now.

use super::admission::{Entry, Turn};
use super::handler::Handler;
use super::{Request, Response, waiting};
use crate::body::{self, Next, Prefetched};
use crate::headers;
use crate::journal::Journal;
use http_body::{Body as _, Frame};
use relive_interface::RpcEvent;
use relive_tape::rpc::RequestId;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tonic::body::Body;

/// How many frames a reply may be ahead of the network.
const FRAMES_AHEAD: usize = 4;

pub(super) async fn serve<E, F>(
    journal: &'static Journal,
    entry: Arc<Entry>,
    id: RequestId,
    mut request: Request,
    serve: impl FnOnce(Request) -> F + Send + 'static,
) -> Result<Response, E>
where
    E: Send + 'static,
    F: Future<Output = Result<Response, E>> + Send + 'static,
{
    if let Some(deadline) = request.headers_mut().remove(headers::HIDDEN_TIMEOUT) {
        request.headers_mut().insert(headers::TIMEOUT, deadline);
    }
    let is_detached = request.headers_mut().remove(headers::DETACHED).is_some();
    if is_detached {
        let mut body = Prefetched::new(std::mem::take(request.body_mut()));
        body.fill(u64::MAX).await;
        *request.body_mut() = body.into_body();
    }
    journal.log(RpcEvent::Arrival, format_args!("\n{id}"));
    let Some(turn) = entry.arrive(journal, request.uri().path(), &id) else {
        return waiting(&mut request, pending()).await;
    };
    let (respond, response) = oneshot::channel();
    let owed = journal.plan.as_ref().and_then(|plan| plan.cut_replies.get(&id).copied());
    journal.in_background(run(journal, (entry, turn), (id, request), serve, (respond, owed)));
    if is_detached {
        return Ok(Status::ok("").into_http());
    }
    response.await.unwrap_or_else(|_| Ok(stopped().into_http()))
}

/// The status for a handler that has panicked or was cancelled. Its caller shows the recorded status instead.
fn stopped() -> Status {
    Status::cancelled("the handler has panicked or was cancelled")
}

/// Runs the handler in its turn, and passes its reply to `respond`. The caller needs `owed` bytes of a reply that broke
/// off.
async fn run<E, F>(
    journal: &'static Journal,
    (entry, turn): (Arc<Entry>, Turn),
    (id, mut request): (RequestId, Request),
    serve: impl FnOnce(Request) -> F,
    (respond, mut owed): (oneshot::Sender<Result<Response, E>>, Option<u64>),
) where
    F: Future<Output = Result<Response, E>>,
{
    struct Served<'a>(&'a Entry);
    impl Drop for Served<'_> {
        fn drop(&mut self) {
            self.0.count_served();
        }
    }
    // A guard, because the handler may panic.
    let _served = Served(&entry);
    let (task, [of_request, of_reply], permit) = waiting(&mut request, entry.replay_admission(journal, turn)).await;
    task.log(RpcEvent::Admission, format_args!("{id}\n{}\n{}", request.uri().path(), task.id.entry));
    let mut handler = Handler::new(task, of_reply, permit);
    let request = request.map(|body| handler.watch_request(body, of_request));
    let (head, mut reply) = match handler.run(serve(request)).await {
        Some(Ok(response)) => handler.watch_reply(response).into_parts(),
        Some(Err(error)) => return drop(respond.send(Err(error))),
        None => return,
    };
    let (frames, forwarded) = mpsc::channel(FRAMES_AHEAD);
    let forwarded = if reply.is_end_stream() { Body::empty() } else { forward(forwarded) };
    let _ = respond.send(Ok(Response::from_parts(head, forwarded)));
    let mut sent = 0;
    loop {
        if owed.take_if(|&mut owed| sent >= owed).is_some() {
            journal.settle_reply();
        }
        let next = poll_fn(|context| body::poll_next(&mut reply, context)).await;
        let length = body::data_length(&next);
        if next.is_some() && frames.send(next).await.is_err() {
            // Nothing slows down a reply that is no longer read, so let other tasks run.
            tokio::task::yield_now().await;
        }
        let Some(length) = length else { return };
        sent += length;
    }
}

/// A reply that stops early ends with trailers, because a reset could discard data that the caller has yet to read.
fn forward(mut frames: mpsc::Receiver<Next>) -> Body {
    let mut has_ended = false;
    body::from_fn(move |context| {
        frames.poll_recv(context).map(|next| {
            let next = next.unwrap_or_else(|| {
                (!has_ended).then(|| Ok(Frame::trailers(stopped().into_http::<()>().into_parts().0.headers)))
            });
            has_ended = body::data_length(&next).is_none();
            next
        })
    })
}
