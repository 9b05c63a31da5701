//! Tasks that wait under short time limits, again and again. `gap_ms` delays what they wait for, and `slow_ms` them.

use super::lab::{Codec, call, channel};
use super::setting;
use relive_rpc::{Limit, Processor, timeout};
use std::convert::Infallible;
use std::time::Duration;
use tokio_stream::{Stream, StreamExt};
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};
use tower::service_fn;

const LIMIT: Duration = Duration::from_millis(10);

async fn pause(name: &str) {
    tokio::time::sleep(Duration::from_millis(setting(name))).await;
}

/// Three messages, with a gap before the last one and before the end.
fn prices() -> impl Stream<Item = String> {
    let delayed = tokio_stream::iter([Some(10), Some(20), Some(30), None]).then(|price| async move {
        if price.is_none_or(|price| price == 30) {
            pause("gap_ms").await;
        }
        price
    });
    delayed.filter_map(|price| Some(price?.to_string()))
}

/// The messages, with a dot for each expired limit.
async fn read(mut stream: Streaming<String>) -> String {
    pause("slow_ms").await;
    let mut seen = String::new();
    loop {
        match timeout(LIMIT, stream.message()).await {
            Ok(Ok(Some(price))) => seen += &price,
            Ok(_) => return seen,
            Err(_) => seen.push('.'),
        }
    }
}

async fn dispatch(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    let mut grpc = Grpc::new(Codec::default());
    let follow = |_| async { Ok::<_, Status>(Response::new(prices().map(Ok))) };
    let collect = |request: Request<_>| async { Ok(Response::new(read(request.into_inner()).await)) };
    let last = |_| async { Ok(Response::new(prices().fold(String::new(), |_, price| price).await)) };
    Ok(match request.uri().path() {
        "/lab.Lab/Follow" => grpc.server_streaming(service_fn(follow), request).await,
        "/lab.Lab/Collect" => grpc.client_streaming(service_fn(collect), request).await,
        _ => grpc.unary(service_fn(last), request).await,
    })
}

/// Waits for one future through several limits.
async fn persist(future: impl Future<Output = String>) -> String {
    let (mut future, mut seen) = (std::pin::pin!(future), String::new());
    loop {
        match timeout(LIMIT, &mut future).await {
            Ok(text) => return seen + &text,
            Err(_) if seen.is_empty() => pause("slow_ms").await,
            Err(_) => {}
        }
        seen.push('.');
    }
}

pub(super) async fn run(case: &str) {
    let processor = Processor::new("polls").unwrap();
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let client = processor.client(channel(&incoming.local_addr().unwrap().to_string()));
    let server = Server::builder().layer(processor.server_layer(Limit::UNLIMITED));
    tokio::spawn(server.serve_with_incoming(service_fn(dispatch), incoming));
    let mut grpc = tonic::client::Grpc::new(client.clone());
    grpc.ready().await.unwrap();
    let seen = match case {
        "client" => {
            let (request, path) = (Request::new(String::new()), "/lab.Lab/Follow".parse().unwrap());
            read(grpc.server_streaming(request, path, Codec::default()).await.unwrap().into_inner()).await
        }
        "handler" => {
            let (request, path) = (Request::new(prices()), "/lab.Lab/Collect".parse().unwrap());
            grpc.client_streaming(request, path, Codec::default()).await.unwrap().into_inner()
        }
        "call" => persist(async { call(client, "Last", Request::new(String::new())).await.unwrap() }).await,
        "outlive" => {
            // The task's call ends after the drop of the `Processor` if `linger_ms` is long enough.
            relive_rpc::spawn(async move {
                pause("slow_ms").await;
                call(client, "Last", Request::new(String::new())).await.unwrap();
            });
            pause("main_ms").await;
            drop(processor);
            pause("linger_ms").await;
            String::new()
        }
        _ => {
            let unordered = tokio::spawn(prices().fold(String::new(), |_, price| price));
            persist(async { unordered.await.unwrap() }).await
        }
    };
    println!("{seen}");
}
