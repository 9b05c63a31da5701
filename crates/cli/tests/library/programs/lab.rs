//! A tonic service with every kind of method, written as generated code would be. Only `serve` knows of relive-rpc.
//!
//! Each handler appends to a log, which `Log` returns, so a client can print what the server has done and in which
//! order.

use super::{jitter, setting};
use relive_rpc::{Client, Limit, Processor};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::service_fn;

pub(super) type Codec = ProstCodec<String, String>;
type Texts = Pin<Box<dyn Stream<Item = Result<String, Status>> + Send>>;

struct Lab {
    log: Mutex<Vec<String>>,
    next: Option<Client<Channel>>,
    stop: Notify,
}

pub(super) fn channel(address: &str) -> Channel {
    Channel::from_shared(format!("http://{address}")).unwrap().connect_lazy()
}

/// Makes a unary call.
pub(super) async fn call(client: Client<Channel>, method: &str, request: Request<String>) -> Result<String, Status> {
    let mut grpc = tonic::client::Grpc::new(client);
    grpc.ready().await?;
    Ok(grpc.unary(request, format!("/lab.Lab/{method}").parse().unwrap(), Codec::default()).await?.into_inner())
}

/// Repeats a unary call until the server listens. Returns the reply and the number of failed attempts.
pub(super) async fn call_when_up(client: &Client<Channel>, method: &str, text: &str) -> (String, u32) {
    let mut failures = 0;
    loop {
        match call(client.clone(), method, Request::new(text.to_owned())).await {
            Err(status) if status.code() == tonic::Code::Unavailable => failures += 1,
            result => return (result.unwrap(), failures),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Serves at the first address. `Relay` calls the second.
pub(super) async fn serve(name: &str, addresses: &[String]) {
    let processor = Processor::new(name).unwrap();
    tokio::time::sleep(Duration::from_millis(setting("start_ms"))).await;
    let next = addresses.get(1).map(|address| processor.client(channel(address)));
    let lab = Arc::new(Lab { log: Mutex::default(), next, stop: Notify::new() });
    let layer = processor.server_layer(Limit::ONE).entry_point("relay", Limit::UNLIMITED, &["lab.Lab/Relay"]);
    let service = service_fn({
        let lab = Arc::clone(&lab);
        move |request| dispatch(Arc::clone(&lab), request)
    });
    let stop = processor.shutdown_after(lab.stop.notified());
    Server::builder().layer(layer).serve_with_shutdown(addresses[0].parse().unwrap(), service, stop).await.unwrap();
}

async fn dispatch(lab: Arc<Lab>, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    let (mut grpc, lab) = (Grpc::new(Codec::default()), &lab);
    let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
    Ok(match method.as_str() {
        "Join" => grpc.client_streaming(service_fn(|request| lab.join(request)), request).await,
        "Count" => {
            grpc.server_streaming(service_fn(|request| async { Ok(Arc::clone(lab).count(request)) }), request).await
        }
        "Echo" => grpc.streaming(service_fn(|request| async { Ok(Arc::clone(lab).echo(request)) }), request).await,
        method => {
            grpc.unary(service_fn(|request| async { lab.unary(method, request).await.map(Response::new) }), request)
                .await
        }
    })
}

impl Lab {
    fn note(&self, text: String) -> usize {
        let mut log = self.log.lock().unwrap();
        log.push(text);
        log.len()
    }

    async fn unary(&self, method: &str, request: Request<String>) -> Result<String, Status> {
        let has_deadline = request.metadata().contains_key("grpc-timeout");
        let text = request.into_inner();
        match method {
            "Note" | "Other" => return Ok(self.note(text.chars().take(20).collect()).to_string()),
            "Log" => return Ok(self.log.lock().unwrap().join(" ")),
            "Relay" => return Ok(self.relay(&text).await),
            "Refuse" => return Err(Status::unavailable("refused by the handler")),
            "Slow" => {
                self.note(format!("begun({has_deadline})"));
                jitter().await;
                self.note("halfway".to_owned());
                tokio::time::sleep(Duration::from_millis(setting("slow_ms"))).await;
                self.note("ended".to_owned());
            }
            "Panic" => panic!("in handler {}", self.note("panics".to_owned())),
            "Abort" if setting("is_fixed") == 0 => std::process::abort(),
            "Exit" => std::process::exit(3),
            _ => self.stop.notify_one(),
        }
        Ok(String::new())
    }

    /// Makes concurrent calls in three ways: in chains under `join!`, from `tokio::spawn`, and from `spawn`.
    async fn relay(&self, text: &str) -> String {
        let next = self.next.as_ref().unwrap();
        // A branch of `join!` must not sleep before it calls, so the chains must find the other server running.
        call_when_up(next, "Log", "").await;
        let chain = |name: String, client: Client<Channel>| async move {
            let first = call_when_up(&client, "Note", &format!("{name}1")).await.0;
            format!("{first}+{}", call_when_up(&client, "Note", &format!("{name}2")).await.0)
        };
        let foreign = tokio::spawn(chain(format!("{text}t"), next.clone()));
        let spawned = relive_rpc::spawn(chain(format!("{text}s"), next.clone()));
        let (a, b) = tokio::join!(chain(format!("{text}a"), next.clone()), chain(format!("{text}b"), next.clone()));
        format!("{a},{b},{},{}", foreign.await.unwrap(), spawned.wait_spawn().await)
    }

    async fn join(&self, request: Request<Streaming<String>>) -> Result<Response<String>, Status> {
        let mut texts = request.into_inner();
        while let Some(text) = texts.message().await? {
            self.note(text);
        }
        Ok(Response::new(self.note("joined".to_owned()).to_string()))
    }

    fn count(self: Arc<Self>, request: Request<String>) -> Response<Texts> {
        let numbers = tokio_stream::iter(0..request.into_inner().parse::<u32>().unwrap()).then(move |number| {
            let lab = Arc::clone(&self);
            async move {
                jitter().await;
                Ok(format!("{}:{}", lab.note(format!("counted{number}")), relive_rpc::nondet(std::process::id)))
            }
        });
        Response::new(Box::pin(numbers))
    }

    fn echo(self: Arc<Self>, request: Request<Streaming<String>>) -> Response<Texts> {
        let (mut texts, (sender, receiver)) = (request.into_inner(), mpsc::channel(1));
        tokio::spawn(async move {
            while let Ok(Some(text)) = texts.message().await {
                let _ = sender.send(Ok(self.note(text).to_string())).await;
            }
        });
        Response::new(Box::pin(ReceiverStream::new(receiver)))
    }
}
