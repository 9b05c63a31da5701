//! A call while it is replayed. It ends as recorded, whatever the network does now.
//!
//! A call that succeeded is sent without its deadline, and again and again until the server listens. A call that failed
//! fails with the recorded status, but its request is still delivered if an entry point admitted it in the recording.

use super::call::{Call, on_network};
use super::{Request, Response, checked, classify, is_trailers_only};
use crate::body::{self, Next, Prefetched};
use crate::check::Expectations;
use crate::paced::Paced;
use crate::plan::Cut;
use crate::task::Task;
use crate::{BoxFuture, headers, lock, tracker};
use http::request::Parts;
use relive_tape::rpc::RequestId;
use std::future::{pending, poll_fn};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;

/// The pause before a request whose server is not up is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Sends a request over the channel.
pub(super) trait Sender: FnMut(Request) -> BoxFuture<Result<Response, Status>> + Send + 'static {}
impl<F: FnMut(Request) -> BoxFuture<Result<Response, Status>> + Send + 'static> Sender for F {}

struct Replayer {
    call: Call,
    /// Where the call broke off in the recording. For a reply, `bytes` counts down.
    cut: Option<Cut>,
    reply: Option<Paced>,
    /// The last frame of the reply, while the call waits for its turn to end.
    last: Option<Next>,
}

pub(super) fn start(call: Call, request: Request, send: impl Sender) -> BoxFuture<Result<Response, Status>> {
    let (mut parts, request) = request.into_parts();
    if let Some(deadline) = parts.headers.remove(headers::TIMEOUT) {
        parts.headers.insert(headers::HIDDEN_TIMEOUT, deadline);
    }
    let (task, id) = (Arc::clone(&call.task), call.id.clone());
    let failure = task.history().notes.failed.remove(&id.number);
    let Some(failure) = failure else {
        let cut = task.history().notes.cut_replies.remove(&id.number);
        return Box::pin(Replayer { call, cut, reply: None, last: None }.succeed(parts, request, send));
    };
    let delivery = task.journal.in_background(deliver(Arc::clone(&task), id, parts, (request, failure.bytes), send));
    Box::pin(Replayer { call, cut: Some(Cut { bytes: 0, ..failure }), reply: None, last: None }.fail(delivery))
}

/// The processor that admitted the request in the recording.
fn server_of<'a>(task: &'a Task, id: &RequestId) -> Option<&'a String> {
    task.journal.plan.as_ref()?.admitted_by.get(id)
}

/// Takes as much of a failed call's request as was sent, and hands it to the server that admitted it.
async fn deliver(
    task: Arc<Task>,
    id: RequestId,
    mut parts: Parts,
    (request, sent): (Body, u64),
    mut send: impl Sender,
) {
    let mut request = Prefetched::new(request);
    request.fill(sent).await;
    if server_of(&task, &id).is_some() {
        parts.headers.insert(headers::DETACHED, http::HeaderValue::from_static("1"));
        let mut data = request.data().into_iter();
        let request = body::from_fn(move |_| Poll::Ready(data.next().map(|data| Ok(http_body::Frame::data(data)))));
        // If the server did not get the request, it reports that as its own divergence.
        let _ = send_when_up(&task, &id, &parts, request, &mut send).await;
    }
}

/// Sends the request. Tries again if it has not left this process although its server is due to start.
async fn send_when_up(
    task: &Task,
    id: &RequestId,
    parts: &Parts,
    request: Body,
    send: &mut impl Sender,
) -> Result<Response, Status> {
    let unsent = Arc::new(Mutex::new(Some(request)));
    let mut subject = None;
    loop {
        let (source, mut taken) = (Arc::clone(&unsent), None);
        let request = body::from_fn(move |context| {
            body::poll_next(taken.get_or_insert_with(|| lock(&source).take().unwrap_or_default()), context)
        });
        let result = send(Request::from_parts(parts.clone(), request)).await;
        let is_unsent = lock(&unsent).is_some();
        let (Err(status), Some(server), true) = (&result, server_of(task, id), is_unsent) else {
            subject.inspect(|server: &&String| task.journal.describe_wait(&format!("/{server}"), None));
            return result;
        };
        let wait = format!("request {id} cannot reach processor `{server}`, which is missing: {}", status.message());
        task.journal.describe_wait(&format!("/{server}"), Some(wait));
        subject = Some(server);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

impl Replayer {
    async fn fail(mut self, delivery: tokio::task::JoinHandle<()>) -> Result<Response, Status> {
        let status = self.cut.as_ref().and_then(|cut| cut.status.clone());
        let Some(status) = status else { return on_network(pending()).await };
        // The task may end the process as soon as it sees the failure.
        let _ = on_network(delivery).await;
        poll_fn(|context| self.call.poll_end(context)).await;
        Err(status)
    }

    async fn succeed(mut self, parts: Parts, request: Body, mut send: impl Sender) -> Result<Response, Status> {
        let (task, id) = (Arc::clone(&self.call.task), self.call.id.clone());
        let result = classify(on_network(send_when_up(&task, &id, &parts, request, &mut send)).await, &task);
        let result = match result {
            Ok(response) if !is_trailers_only(&response) => {
                poll_fn(|_| {
                    tracker::touch_network();
                    if self.call.is_held_back() { Poll::Pending } else { Poll::Ready(()) }
                })
                .await;
                tracker::step(1);
                Ok(response.map(|reply| {
                    self.reply = Some(Paced::new(reply, task.journal.is_paced()));
                    body::from_fn(move |context| self.poll_reply(context))
                }))
            }
            Ok(response) => {
                poll_fn(|context| self.call.poll_end(context)).await;
                Ok(response)
            }
            Err(status) => {
                self.report_failure(&status);
                on_network(pending()).await
            }
        };
        result.map(|response| checked(response, Expectations::of_answer(task.journal, parts.uri.path(), &id)))
    }

    /// Handles a failure that the recording does not have. Returns if the process may have ended before the call did.
    fn report_failure(&self, status: &Status) {
        let (task, id) = (&self.call.task, &self.call.id);
        let difference = format!("request {id} fails, but did not in the recording: {}", status.message());
        if !task.may_overrun() {
            task.journal.diverge(difference);
        }
        task.journal.describe_wait(&id.to_string(), Some(difference));
    }

    fn poll_reply(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        let Some(reply) = self.reply.as_mut().filter(|_| self.call.is_open) else { return Poll::Ready(None) };
        tracker::touch_network();
        if reply.is_held_back() {
            return Poll::Pending;
        }
        if let (Some(Cut { bytes: 0, status }), None) = (&self.cut, &self.last) {
            let Some(status) = status else { return Poll::Pending };
            self.last = Some(Some(Err(status.clone())));
        }
        if self.last.is_none() {
            let next = ready!(reply.poll(context, self.cut.as_ref().map_or(u64::MAX, |cut| cut.bytes)));
            match (body::data_length(&next), &next) {
                (Some(length), _) => {
                    self.cut.iter_mut().for_each(|cut| cut.bytes -= length);
                    tracker::step(length);
                    return Poll::Ready(next);
                }
                (None, Some(Err(status))) => {
                    self.report_failure(status);
                    self.cut = Some(Cut { bytes: 0, status: None });
                    return Poll::Pending;
                }
                (None, _) if self.cut.is_some() => {
                    let id = &self.call.id;
                    self.call
                        .task
                        .journal
                        .diverge(format_args!("the reply to request {id} is shorter than in the recording"));
                }
                (None, _) => self.last = Some(next),
            }
        }
        ready!(self.call.poll_end(context));
        Poll::Ready(self.last.take().flatten())
    }
}

impl Drop for Replayer {
    fn drop(&mut self) {
        let (task, id) = (Arc::clone(&self.call.task), self.call.id.clone());
        if self.call.is_open {
            match &self.cut {
                // The recording may have received more frames than the task needed before it dropped the reply.
                Some(Cut { bytes, status: None }) => tracker::step(*bytes),
                _ if task.may_overrun() => {}
                _ => task.journal.diverge(format_args!(
                    "request {id} is dropped, but was awaited in the recording; use relive_rpc::timeout for timeouts"
                )),
            }
            self.call.abandon(None);
        }
        // Resetting the stream could discard a part of the request that the handler had read in the recording.
        let is_cut = self.cut.is_some() && server_of(&task, &id).is_some();
        let rest = self.reply.take().map(Paced::into_rest);
        if let (Some(mut reply), Ok(runtime), true) = (rest, tokio::runtime::Handle::try_current(), is_cut) {
            runtime.spawn(async move {
                while body::data_length(&poll_fn(|context| body::poll_next(&mut reply, context)).await).is_some() {}
            });
        }
    }
}
