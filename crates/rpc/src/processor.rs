//! [`Processor`]: the root of everything that this crate records in a process.

use crate::client::{Client, ClientLayer};
use crate::entry_point::{EntryPoint, Router};
use crate::journal::Journal;
use crate::remote::Remote;
use crate::server::{Entries, Limit, ServerLayer};
use crate::task::Task;
use relive_tape::rpc::{self, Note};
use std::fmt;
use std::sync::Arc;
use tokio::net::TcpListener;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tower::Layer;

/// Why a processor cannot be set up.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The name of the processor is not allowed.
    #[error("`{0}` cannot name a processor: {rule}", rule = relive_tape::NAME_RULE)]
    Name(String),
    /// The name of an entry point is not allowed, or is used twice.
    #[error(
        "`{0}` cannot name an entry point: each needs its own name of letters, digits, dots, hyphens or underscores"
    )]
    EntryName(String),
    /// The program runs under a relive that cannot read the records of this library.
    #[error(
        "this relive is too old for the program's relive-rpc, which needs trace format 17; use relive 0.4 or later"
    )]
    OldRelive,
    /// An address is invalid, or the server has failed.
    #[error(transparent)]
    Transport(#[from] tonic::transport::Error),
}

/// A virtual processor: one process of a distributed program, under a name that no other process of it has.
///
/// Create it at the start of `main` and keep it until the end. The task that creates it is the processor's main task.
/// In a replay, dropping it waits until the other tasks have done what they had done by then in the recording.
pub struct Processor {
    name: String,
    /// Present under relive.
    main: Option<Arc<Task>>,
    entries: Arc<Entries>,
}

impl Processor {
    /// Makes this process the processor `name`. Under relive, a name that is taken ends the run with an error.
    ///
    /// # Errors
    /// [`Error::Name`] unless the name has 1 to 48 letters, digits, dots, hyphens or underscores, and
    /// [`Error::OldRelive`] under a relive whose trace format is older than 17.
    pub fn new(name: &str) -> Result<Self, Error> {
        if !relive_tape::is_valid_name(name) {
            return Err(Error::Name(name.to_owned()));
        }
        let journal = Journal::open(name)?;
        Ok(Self { name: name.to_owned(), main: journal.map(Task::main), entries: Arc::new(Entries::new(journal)) })
    }

    /// The layer for a tonic server. Each service behind it is an entry point that runs at most `limit` handlers at
    /// once.
    pub fn server_layer(&self, limit: Limit) -> ServerLayer {
        ServerLayer::new(Arc::clone(&self.entries), limit)
    }

    /// The layer for a channel. It belongs below any layer that retries.
    pub fn client_layer(&self) -> ClientLayer {
        ClientLayer::new()
    }

    /// Puts [`Processor::client_layer`] around `channel`. Pass the result to a generated client's `new`.
    pub fn client<S>(&self, channel: S) -> Client<S> {
        self.client_layer().layer(channel)
    }

    /// A handle for the [`EntryPoint`]s at `address`, such as `http://10.0.0.2:50051`. It connects at the first call.
    ///
    /// # Errors
    /// [`Error::Transport`] if the address is no URI.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn connect(&self, address: impl Into<String>) -> Result<Remote, Error> {
        Ok(Remote::new(self.client(Endpoint::from_shared(address.into())?.connect_lazy())))
    }

    /// Wraps the signal for tonic's `serve_with_shutdown`. In a replay, the result completes only when this
    /// processor has served every recorded request, so that the server does not stop too early.
    pub fn shutdown_after<F: Future<Output = ()>>(&self, signal: F) -> impl Future<Output = ()> + use<F> {
        let entries = Arc::clone(&self.entries);
        async move {
            signal.await;
            entries.await_requests(|_| true).await;
        }
    }

    /// Serves `entry_points` until `shutdown` completes and the running handlers have ended.
    ///
    /// # Errors
    /// [`Error::EntryName`] for an invalid or repeated name, and [`Error::Transport`] if the server fails.
    pub fn serve<E, F>(
        &self,
        listener: TcpListener,
        entry_points: E,
        shutdown: F,
    ) -> impl Future<Output = Result<(), Error>> + use<E, F>
    where
        E: IntoIterator<Item = EntryPoint>,
        F: Future<Output = ()>,
    {
        let entry_points: Vec<EntryPoint> = entry_points.into_iter().collect();
        let mut layer = self.server_layer(Limit::UNLIMITED);
        let entries = Arc::clone(&self.entries);
        async move {
            for (index, EntryPoint { name, limit, .. }) in entry_points.iter().enumerate() {
                if !rpc::is_valid_entry(name) || entry_points[..index].iter().any(|other| other.name == *name) {
                    return Err(Error::EntryName(name.clone()));
                }
                layer = layer.entry_point(name, *limit, &[name]);
            }
            let names: Vec<String> = entry_points.iter().map(|entry_point| entry_point.name.clone()).collect();
            let shutdown = async {
                shutdown.await;
                entries.await_requests(|name| names.iter().any(|served| served == name)).await;
            };
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            let server = Server::builder().layer(layer);
            Ok(server.serve_with_incoming_shutdown(Router::new(entry_points), incoming, shutdown).await?)
        }
    }
}

impl Drop for Processor {
    fn drop(&mut self) {
        let Some(main) = &self.main else { return };
        match &main.journal.plan {
            None => main.journal.store(&main.record(Note::Finished { events: main.journal.events() })),
            Some(plan) => {
                let Some(events) = plan.finished_at else { return };
                main.journal.catch_up(events);
                crate::running::catch_up(main.journal);
            }
        }
    }
}

impl fmt::Debug for Processor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Processor").field("name", &self.name).finish_non_exhaustive()
    }
}
