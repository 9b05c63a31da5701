//! The layer for servers. It admits each request to its entry point, and records or enforces the order of admissions.

mod admission;
mod handler;
mod replay;

pub(crate) use admission::Entries;

use crate::body::{self, Prefetched};
use crate::journal::Journal;
use crate::task::Context;
use crate::{BoxFuture, headers};
use admission::Entry;
use handler::Handler;
use relive_tape::rpc::{self, Record, RequestId};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::body::Body;
use tower::{BoxError, Layer, Service};

type Request = http::Request<Body>;
type Response = http::Response<Body>;

/// How much of a waiting request is read into memory. Unread requests would fill the flow-control window of their
/// connection, and starve the request whose turn it is.
const PREFETCH_BYTES: u64 = 64 << 20;

/// How many handlers an entry point runs at once. A handler runs from its admission to the end of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit(Option<usize>);

impl Limit {
    /// One at a time. Choose this for a service whose handlers change shared state: only then does the order of
    /// admissions determine that state. A handler that calls its own entry point, directly or not, deadlocks.
    pub const ONE: Self = Self(Some(1));
    /// Any number, as in plain tonic. Choose this for a service whose handlers share no mutable state, or keep it in
    /// a [`crate::Mutex`].
    pub const UNLIMITED: Self = Self(None);

    /// At most `count`.
    ///
    /// # Panics
    /// If `count` is zero.
    pub const fn at_most(count: usize) -> Self {
        assert!(count > 0, "an entry point must admit at least one request");
        Self(Some(count))
    }
}

/// The tower layer for `tonic::transport::Server::layer`. [`crate::Processor::server_layer`] returns it.
#[derive(Clone)]
pub struct ServerLayer {
    entries: Arc<Entries>,
    limit: Limit,
    groups: Arc<Vec<Group>>,
}

/// One member of a declared entry point.
#[derive(Clone, Debug)]
struct Group {
    member: String,
    entry: String,
    limit: Limit,
}

impl ServerLayer {
    pub(crate) fn new(entries: Arc<Entries>, limit: Limit) -> Self {
        Self { entries, limit, groups: Arc::default() }
    }

    /// Declares an entry point with its own limit. Each member is a service, such as `bank.Bank`, or a method, such as
    /// `bank.Bank/Watch`. A method's declaration overrides that of its service.
    ///
    /// ```
    /// use relive_rpc::{Limit, Processor};
    ///
    /// let processor = Processor::new("bank")?;
    /// let layer = processor
    ///     .server_layer(Limit::UNLIMITED)
    ///     .entry_point("accounts", Limit::ONE, &["bank.Bank/Deposit", "bank.Bank/Withdraw", "bank.Audit"]);
    /// # Ok::<(), relive_rpc::Error>(())
    /// ```
    ///
    /// # Panics
    /// Unless `name` has 1 to 200 letters, digits, dots, hyphens or underscores.
    #[must_use]
    pub fn entry_point(mut self, name: &str, limit: Limit, members: &[&str]) -> Self {
        assert!(rpc::is_valid_entry(name), "{}", crate::Error::EntryName(name.to_owned()));
        let group =
            |member: &&str| Group { member: member.trim_matches('/').to_owned(), entry: name.to_owned(), limit };
        Arc::make_mut(&mut self.groups).extend(members.iter().map(group));
        self
    }

    /// The name and limit of the entry point for a gRPC path.
    fn entry_of<'a>(&'a self, path: &'a str) -> (&'a str, Limit) {
        let method = path.trim_start_matches('/');
        let service = method.split('/').next().unwrap_or_default();
        let declared =
            [method, service].into_iter().find_map(|name| self.groups.iter().find(|group| group.member == name));
        declared.map_or((service, self.limit), |group| (&group.entry, group.limit))
    }
}

impl<S> Layer<S> for ServerLayer {
    type Service = ServerService<S>;

    fn layer(&self, inner: S) -> ServerService<S> {
        ServerService { inner, layer: self.clone() }
    }
}

impl fmt::Debug for ServerLayer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ServerLayer")
            .field("limit", &self.limit)
            .field("groups", &self.groups)
            .finish_non_exhaustive()
    }
}

/// A service behind a [`ServerLayer`].
#[derive(Clone, Debug)]
pub struct ServerService<S> {
    inner: S,
    layer: ServerLayer,
}

impl<S, B> Service<Request> for ServerService<S>
where
    S: Service<Request, Response = http::Response<B>, Error: Send, Future: Send> + Clone + Send + 'static,
    B: http_body::Body<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response;
    type Error = S::Error;
    type Future = BoxFuture<Result<Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut std::task::Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        let (name, limit) = self.layer.entry_of(request.uri().path());
        let journal = self.layer.entries.journal;
        if journal.is_none() && limit == Limit::UNLIMITED {
            let response = self.inner.call(request);
            return Box::pin(async { Ok(response.await?.map(Body::new)) });
        }
        let entry = self.layer.entries.get(name, limit);
        // The instance that has reported itself ready takes the request.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let serve = move |request| async move { Ok(inner.call(request).await?.map(Body::new)) };
        let Some(journal) = journal else { return Box::pin(limited(entry, request, Context::Foreign, serve)) };
        match request.headers_mut().remove(headers::REQUEST).map(|value| parse(&value)) {
            None => {
                journal.store(&Record::Unrecorded(request.uri().path().to_owned()));
                Box::pin(limited(entry, request, Context::Unrecorded, serve))
            }
            Some(Err(status)) => Box::pin(std::future::ready(Ok(status.into_http()))),
            Some(Ok(id)) if journal.plan.is_some() => Box::pin(replay::serve(journal, entry, id, request, serve)),
            Some(Ok(id)) => Box::pin(record(journal, entry, id, request, serve)),
        }
    }
}

fn parse(header: &http::HeaderValue) -> Result<RequestId, Status> {
    let text = String::from_utf8_lossy(header.as_bytes());
    text.parse().map_err(|_| {
        Status::invalid_argument(format!(
            "the header relive-request is malformed: {text:?} is not PROCESSOR/ENTRY/TASK/NUMBER; only relive-rpc's client \
             layer may set it"
        ))
    })
}

/// Awaits `admission` and reads the request's body meanwhile.
async fn waiting<T>(request: &mut Request, admission: impl Future<Output = T>) -> T {
    let mut admission = std::pin::pin!(admission);
    let mut body = Prefetched::new(std::mem::take(request.body_mut()));
    let admitted = tokio::select! {
        biased;
        admitted = &mut admission => admitted,
        () = body.fill(PREFETCH_BYTES) => admission.await,
    };
    *request.body_mut() = body.into_body();
    admitted
}

/// Serves a request that is not recorded, within the entry point's limit.
async fn limited<E, F>(
    entry: Arc<Entry>,
    mut request: Request,
    context: Context,
    serve: impl FnOnce(Request) -> F,
) -> Result<Response, E>
where
    F: Future<Output = Result<Response, E>>,
{
    let permit = waiting(&mut request, entry.permit()).await;
    let response = context.clone().scope(serve(request)).await?;
    Ok(response.map(|reply| Body::new(Limited { reply, context, _permit: permit })))
}

/// A reply that holds its handler's permit.
struct Limited {
    reply: Body,
    context: Context,
    _permit: Option<OwnedSemaphorePermit>,
}

impl http_body::Body for Limited {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, waker: &mut std::task::Context<'_>) -> Poll<body::Next> {
        let Self { reply, context, .. } = &mut *self;
        context.enter(|| body::poll_next(reply, waker))
    }

    fn is_end_stream(&self) -> bool {
        self.reply.is_end_stream()
    }
}

async fn record<E, F>(
    journal: &'static Journal,
    entry: Arc<Entry>,
    id: RequestId,
    mut request: Request,
    serve: impl FnOnce(Request) -> F,
) -> Result<Response, E>
where
    F: Future<Output = Result<Response, E>>,
{
    // Without a limit nothing waits, and the future of each request stays small.
    let permit = if entry.has_limit() { Box::pin(waiting(&mut request, entry.permit())).await } else { None };
    let (task, [of_request, of_reply]) = entry.record_admission(journal, request.uri().path(), &id);
    let mut handler = Handler::new(task, of_reply, permit);
    let request = request.map(|body| handler.watch_request(body, of_request));
    // Only a replay stops a handler, so there is always a result.
    let Some(response) = handler.run(serve(request)).await else { return std::future::pending().await };
    Ok(handler.watch_reply(response?))
}
