//! Record and replay for gRPC programs on tonic and tokio.
//!
//! This crate implements the RPC replay of Fagot and Chassin de Kergommeaux (1995). A process is a virtual
//! [`Processor`], and a service is an entry point. Each request gets an identifier from the history of the task that
//! emits it. A recording stores the order in which each entry point admits requests, and checksums of their messages.
//! A replay holds requests back until their turn, and ends if a message differs.
//!
//! # An existing tonic program
//!
//! Add one layer to each server and one to each channel. The `.proto` files do not change.
//!
//! ```
//! use relive_rpc::{Limit, Processor};
//! use tonic::transport::{Channel, Server};
//!
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let processor = Processor::new("bank")?;
//! let server = Server::builder().layer(processor.server_layer(Limit::ONE));
//! // server.add_service(BankServer::new(bank)).serve(address).await?;
//!
//! let channel = processor.client(Channel::from_static("http://127.0.0.1:50051").connect_lazy());
//! // let ledger = LedgerClient::new(channel);
//! # Ok(()) }
//! ```
//!
//! # The paper's primitives
//!
//! An [`EntryPoint`] owns its state and needs no generated code. Requests and results are prost messages.
//!
//! ```
//! use relive_rpc::{EntryPoint, Processor, State};
//!
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let processor = Processor::new("counter")?;
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! let remote = processor.connect(format!("http://{}", listener.local_addr()?))?;
//! let add = EntryPoint::exclusive("add", 0, |mut sum: State<u64>, amount: u64| async move {
//!     *sum += amount;
//!     Ok(*sum)
//! });
//! tokio::spawn(processor.serve(listener, [add], std::future::pending()));
//!
//! let mut first = remote.spawn::<u64, u64>("add", 1);
//! let second = remote.spawn::<u64, u64>("add", 2);
//! while !first.test_spawn().await {}
//! // The sums are 1 and 3, or 3 and 2. A replay gets the recorded pair.
//! let sums = [first.wait_spawn().await?, second.wait_spawn().await?];
//! assert!(sums == [1, 3] || sums == [3, 2]);
//! assert_eq!(remote.call::<u64, u64>("add", 0).await?, 3);
//! # Ok(()) }
//! ```
//!
//! # Which programs replay
//!
//! The paper's assumptions (section 4.1), in this crate's terms:
//!
//! 1. A replay runs the same processors with the same entry points, arguments and input.
//! 2. Tasks share mutable state only through entry points or a [`Mutex`]. The state of an entry point depends only on
//!    the order in which it admits requests, which [`Limit::ONE`] guarantees.
//! 3. Clocks, random numbers and timeouts go through [`nondet`], [`timeout`] and gRPC deadlines.
//! 4. Output that several tasks share goes through an entry point.
//! 5. Every message arrives or fails in finite time.
//!
//! The manual page is `docs/rpc.md` in relive's repository.

mod body;
mod check;
mod client;
mod entry_point;
mod headers;
mod journal;
mod mutex;
mod paced;
mod plan;
mod primitives;
mod processor;
mod remote;
mod running;
mod server;
mod task;
mod tracker;

pub use client::{Client, ClientLayer};
pub use entry_point::{EntryPoint, State};
pub use mutex::{Mutex, MutexGuard};
pub use primitives::{Elapsed, Spawned, nondet, spawn, timeout};
pub use processor::{Error, Processor};
pub use relive_interface::Value;
pub use remote::Remote;
pub use server::{Limit, ServerLayer, ServerService};

type BoxFuture<T> = std::pin::Pin<Box<dyn Future<Output = T> + Send>>;

/// Locks a mutex of this crate. None of them guards data that a panic could leave inconsistent.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
