//! The layer for channels. It gives each request its identifier, and records or replays how the call ends.

pub(crate) mod call;
mod record;
mod replay;

use crate::check::Checker;
use crate::task::{Context, Task};
use crate::{BoxFuture, body, headers};
use call::Call;
use relive_interface::RpcEvent;
use std::fmt;
use std::sync::Arc;
use std::task::Poll;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{BoxError, Layer, Service, ServiceExt};

type Request = http::Request<Body>;
type Response = http::Response<Body>;

/// The tower layer that makes a [`Client`] of a channel. [`crate::Processor::client_layer`] returns it.
#[derive(Clone, Debug)]
pub struct ClientLayer(());

impl ClientLayer {
    pub(crate) fn new() -> Self {
        Self(())
    }
}

impl<S> Layer<S> for ClientLayer {
    type Service = Client<S>;

    fn layer(&self, channel: S) -> Client<S> {
        Client { channel, own_task: task_for_clone(None) }
    }
}

/// A channel whose calls relive can record and replay.
///
/// A call belongs to the history of the task that makes it. A task that `tokio::spawn` has started has no history, so
/// it uses that of the clone which it calls through: clone the client before the spawn, and move the clone in.
pub struct Client<S> {
    channel: S,
    /// The history for calls from a task that has none.
    own_task: Option<Arc<Task>>,
}

/// The task on whose behalf a client with `own_task` is used.
fn caller(own_task: Option<&Arc<Task>>) -> Option<Arc<Task>> {
    match Context::current() {
        Context::Task(task) => Some(task),
        Context::Unrecorded => None,
        Context::Foreign => own_task.map(Task::lend),
    }
}

fn task_for_clone(own_task: Option<&Arc<Task>>) -> Option<Arc<Task>> {
    caller(own_task).map(|task| task.cloned_child())
}

impl<S: Clone> Client<S> {
    pub(crate) fn with_same_history(&self) -> Self {
        Self { channel: self.channel.clone(), own_task: self.own_task.clone() }
    }
}

impl<S: Clone> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self { channel: self.channel.clone(), own_task: task_for_clone(self.own_task.as_ref()) }
    }
}

impl<S: fmt::Debug> fmt::Debug for Client<S> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Client").field(&self.channel).finish()
    }
}

fn into_status(error: impl Into<BoxError>) -> Status {
    Status::from_error(error.into())
}

impl<S, B> Service<Request> for Client<S>
where
    S: Service<Request, Response = http::Response<B>, Error: Into<BoxError>, Future: Send> + Clone + Send + 'static,
    B: http_body::Body<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response;
    type Error = Status;
    type Future = BoxFuture<Result<Response, Status>>;

    fn poll_ready(&mut self, context: &mut std::task::Context<'_>) -> Poll<Result<(), Status>> {
        // Under relive the call itself waits for the channel. Waiting here would let timing decide the order in which
        // concurrent calls get their numbers.
        if crate::task::main_journal().is_some() {
            Poll::Ready(Ok(()))
        } else {
            self.channel.poll_ready(context).map_err(into_status)
        }
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        if crate::task::main_journal().is_none() {
            let response = self.channel.call(request);
            return Box::pin(async { response.await.map(|response| response.map(Body::new)).map_err(into_status) });
        }
        let channel = self.channel.clone();
        let send = |channel: S, request| {
            let response = channel.oneshot(request);
            async { response.await.map(|response| response.map(Body::new)).map_err(into_status) }
        };
        let Some(task) = caller(self.own_task.as_ref()) else { return Box::pin(send(channel, request)) };
        if task.history().is_at_drop() {
            return Box::pin(std::future::pending());
        }
        let call = Call::begin(task, RpcEvent::Request, request.uri().path());
        if call.task.is_replayed() && request.headers().contains_key(headers::TIMEOUT) {
            call.task.log(RpcEvent::Timed, &call.id);
        }
        if let Some(identifier) = headers::identifier(&call.id) {
            request.headers_mut().insert(headers::REQUEST, identifier);
        }
        if call.task.is_replayed() {
            replay::start(call, request, move |request| -> BoxFuture<_> { Box::pin(send(channel.clone(), request)) })
        } else {
            record::start(call, request, |request| send(channel, request))
        }
    }
}

/// Separates a handler's reply from a failure of the transport. tonic reports an expired deadline or an overloaded
/// server as a reply, but that reply has not passed the server layer.
fn classify(result: Result<Response, Status>, task: &Task) -> Result<Response, Status> {
    const TRANSPORT_CODES: [Code; 4] =
        [Code::Cancelled, Code::DeadlineExceeded, Code::ResourceExhausted, Code::Unavailable];
    let mut response = result?;
    // hyper adds the time to every reply. It would differ in a replay, and show wherever a reply or status is printed.
    response.headers_mut().remove(http::header::DATE);
    match response.headers_mut().remove(headers::PROCESSOR) {
        Some(name) => name
            .to_str()
            .into_iter()
            .filter(|name| relive_tape::is_valid_name(name))
            .for_each(|name| task.journal.meet(name)),
        None => Status::from_header_map(response.headers())
            .filter(|it| TRANSPORT_CODES.contains(&it.code()))
            .map_or(Ok(()), Err)?,
    }
    Ok(response)
}

/// Lets `checker` follow the reply of a server without the layer.
fn checked(response: Response, checker: Option<Checker>) -> Response {
    let Some(mut checker) = checker else { return response };
    if is_trailers_only(&response) {
        checker.end(Some(response.headers()));
        return response;
    }
    response.map(|mut reply| checker.incoming(move |context| body::poll_next(&mut reply, context)))
}

/// Whether the response ends with its headers, as an error does.
fn is_trailers_only(response: &Response) -> bool {
    response.headers().contains_key(Status::GRPC_STATUS)
}
