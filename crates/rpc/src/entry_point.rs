//! [`EntryPoint`]: the paper's entry point as a gRPC service with the one method `Call`.

use crate::{BoxFuture, Limit};
use prost::Message;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic_prost::ProstCodec;

/// A handler's exclusive access to the state of its entry point.
pub type State<T> = tokio::sync::OwnedMutexGuard<T>;

type Handler = dyn Fn(http::Request<Body>) -> BoxFuture<http::Response<Body>> + Send + Sync;

/// A named procedure with its own state, for [`crate::Processor::serve`]. [`crate::Remote`] calls it.
///
/// Requests and results are prost messages. Numbers, `bool`, `String`, `Vec<u8>` and `()` are such messages already.
pub struct EntryPoint {
    pub(crate) name: String,
    pub(crate) limit: Limit,
    handler: Box<Handler>,
}

impl EntryPoint {
    /// An entry point that runs one handler at a time, which may change the state. A handler that calls its own entry
    /// point, directly or not, deadlocks.
    pub fn exclusive<T, Request, Reply, F>(
        name: &str,
        state: T,
        handler: impl Fn(State<T>, Request) -> F + Send + Sync + 'static,
    ) -> Self
    where
        T: Send + 'static,
        Request: Message + Default + 'static,
        Reply: Message + 'static,
        F: Future<Output = Result<Reply, Status>> + Send + 'static,
    {
        let (state, handler) = (Arc::new(tokio::sync::Mutex::new(state)), Arc::new(handler));
        Self::new(name, Limit::ONE, move |request| {
            let (state, handler) = (Arc::clone(&state), Arc::clone(&handler));
            async move { handler(state.lock_owned().await, request).await }
        })
    }

    /// An entry point that runs up to `limit` handlers at once. They may read the state. A program whose handlers
    /// change it other than through a [`crate::Mutex`] may not replay.
    pub fn concurrent<T, Request, Reply, F>(
        name: &str,
        limit: Limit,
        state: T,
        handler: impl Fn(Arc<T>, Request) -> F + Send + Sync + 'static,
    ) -> Self
    where
        T: Send + Sync + 'static,
        Request: Message + Default + 'static,
        Reply: Message + 'static,
        F: Future<Output = Result<Reply, Status>> + Send + 'static,
    {
        let state = Arc::new(state);
        Self::new(name, limit, move |request| handler(Arc::clone(&state), request))
    }

    fn new<Request, Reply, F>(name: &str, limit: Limit, handler: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        Request: Message + Default + 'static,
        Reply: Message + 'static,
        F: Future<Output = Result<Reply, Status>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let handler = move |request| -> BoxFuture<_> {
            let handler = Arc::clone(&handler);
            let service = tower::service_fn(move |request: tonic::Request<Request>| {
                let reply = handler(request.into_inner());
                async { reply.await.map(tonic::Response::new) }
            });
            Box::pin(async move { Grpc::new(ProstCodec::<Reply, Request>::default()).unary(service, request).await })
        };
        Self { name: name.to_owned(), limit, handler: Box::new(handler) }
    }
}

impl fmt::Debug for EntryPoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("EntryPoint").field("name", &self.name).field("limit", &self.limit).finish_non_exhaustive()
    }
}

/// The gRPC path of the entry point with this name.
pub(crate) fn path_of(name: &str) -> String {
    format!("/{name}/Call")
}

/// Passes each request to its entry point.
#[derive(Clone)]
pub(crate) struct Router(Arc<[EntryPoint]>);

impl Router {
    pub(crate) fn new(entry_points: Vec<EntryPoint>) -> Self {
        Self(entry_points.into())
    }
}

impl tower::Service<http::Request<Body>> for Router {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let name = path.strip_prefix('/').and_then(|rest| rest.strip_suffix("/Call"));
        let Some(entry_point) = self.0.iter().find(|entry_point| Some(&*entry_point.name) == name) else {
            let status = Status::unimplemented(format!("this processor has no entry point at {path}"));
            return Box::pin(std::future::ready(Ok(status.into_http())));
        };
        let reply = (entry_point.handler)(request);
        Box::pin(async { Ok(reply.await) })
    }
}
