//! [`Remote`]: the paper's `Call` and `Spawn` on the entry points of another processor.

use crate::entry_point::path_of;
use crate::task::{Context, main_journal};
use crate::{Client, Spawned};
use prost::Message;
use tonic::Status;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

/// A connection to the [`crate::EntryPoint`]s of a processor. [`crate::Processor::connect`] makes one.
#[derive(Clone, Debug)]
pub struct Remote(Client<Channel>);

impl Remote {
    pub(crate) fn new(client: Client<Channel>) -> Self {
        Self(client)
    }

    /// Calls `entry_point` and waits for its result.
    ///
    /// # Errors
    /// The handler's status, or that of the transport: `Unavailable` if the processor does not listen.
    pub fn call<Request, Reply>(
        &self,
        entry_point: &str,
        request: Request,
    ) -> impl Future<Output = Result<Reply, Status>> + Send + use<Request, Reply>
    where
        Request: Message + 'static,
        Reply: Message + Default + 'static,
    {
        let (mut grpc, path) = (Grpc::new(self.0.with_same_history()), path_of(entry_point));
        async move {
            let path =
                path.try_into().map_err(|_| Status::invalid_argument("the name of the entry point is invalid"))?;
            grpc.ready().await?;
            Ok(grpc.unary(tonic::Request::new(request), path, ProstCodec::default()).await?.into_inner())
        }
    }

    /// Starts a call of `entry_point` and returns at once. The result is that of [`Remote::call`].
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn spawn<Request, Reply>(&self, entry_point: &str, request: Request) -> Spawned<Result<Reply, Status>>
    where
        Request: Message + 'static,
        Reply: Message + Default + 'static,
    {
        crate::spawn(match Context::current() {
            // The caller has no history, so the new task gets none from `spawn`. A clone gives it one.
            Context::Foreign if main_journal().is_some() => self.clone().call(entry_point, request),
            _ => self.call(entry_point, request),
        })
    }
}
