//! A notice board: a tonic service with shared state and a two-way stream, and its clients.

use super::lab::channel;
use super::{jitter, setting};
use relive_rpc::{Client, Limit, Mutex, Processor, spawn, timeout};
use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::service_fn;

const ADDRESS: &str = "127.0.0.1:5000";

static NOTES: Mutex<Vec<String>> = Mutex::new(Vec::new());
static PROCESSOR: std::sync::OnceLock<Processor> = std::sync::OnceLock::new();

#[derive(Clone, PartialEq, prost::Message)]
struct Note {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(map = "uint64, message", tag = "2")]
    answers: HashMap<u64, Note>,
}

type Replies = ReceiverStream<Result<Note, Status>>;

fn note(text: impl Into<String>) -> Note {
    Note { text: text.into(), answers: HashMap::new() }
}

/// Maps in a map, with the setting `name` in each inner entry.
fn maps(name: &str) -> Note {
    let map_of = |inner: Note| Note { answers: (0..12).map(|key| (key, inner.clone())).collect(), ..note("") };
    map_of(map_of(note(setting(name).to_string())))
}

/// Runs the server with the layer `name`, or the client `name`.
pub(super) async fn run(case: &str, name: &str) {
    if case == "serve" {
        return serve(name).await;
    }
    let processor = Processor::new(name).unwrap();
    let client = processor.client(channel(ADDRESS));
    match case {
        "talk" => talk(&client, name).await,
        "contend" => contend().await,
        "nested" | "timed" | "open" => {
            let (sender, mut replies) = open_chat(&client).await;
            sender.send(note(setting("said").to_string())).await.unwrap();
            println!("{}", replies.message().await.unwrap().unwrap().text);
            let post = call(&client, "Post", note(""));
            match case {
                "nested" => drop(post.await),
                "timed" => drop(timeout(Duration::from_hours(1), post).await),
                _ => std::process::exit(0),
            }
        }
        method => match call(&client, method, maps("asked")).await {
            Ok(reply) => println!("{} answers", reply.answers.len()),
            Err(status) => {
                println!("{:?} {:?}", status.details(), status.metadata().get_all("retry").iter().collect::<Vec<_>>());
            }
        },
    }
}

async fn serve(layer: &str) {
    let processor = PROCESSOR.get_or_init(|| Processor::new("server").unwrap());
    let incoming = TcpIncoming::bind(ADDRESS.parse().unwrap()).unwrap().with_nodelay(Some(true));
    std::fs::write("listens", "").unwrap();
    let layer = match layer {
        "none" => return Server::builder().serve_with_incoming(service_fn(dispatch), incoming).await.unwrap(),
        "one" => processor.server_layer(Limit::ONE),
        "split" => processor.server_layer(Limit::ONE).entry_point("chat", Limit::ONE, &["board.Board/Chat"]),
        _ => processor.server_layer(Limit::UNLIMITED),
    };
    // The scripts wait for this file before they end a run that hangs.
    let announce = tower::util::MapRequestLayer::new(|request: http::Request<Body>| {
        if request.uri().path().ends_with("/Post") {
            std::fs::write("hangs", "").unwrap();
        }
        request
    });
    Server::builder().layer(announce).layer(layer).serve_with_incoming(service_fn(dispatch), incoming).await.unwrap();
}

async fn dispatch(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    let mut grpc = tonic::server::Grpc::new(ProstCodec::<Note, Note>::default());
    let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
    Ok(match method.as_str() {
        "Chat" => grpc.streaming(service_fn(|request| async { Ok(chat(request)) }), request).await,
        method => grpc.unary(service_fn(|request| unary(method, request)), request).await,
    })
}

async fn post(text: String) -> Note {
    let mut notes = NOTES.lock().await;
    let reply = note(format!("{} after {:?}", notes.len() as u64 + setting("counted"), notes.last()));
    notes.push(text);
    reply
}

async fn unary(method: &str, request: Request<Note>) -> Result<Response<Note>, Status> {
    Ok(Response::new(match method {
        "Post" => post(request.into_inner().text).await,
        "Recurse" => call(&PROCESSOR.get().unwrap().client(channel(ADDRESS)), "Post", note("")).await?,
        "Relock" => {
            let _notes = NOTES.lock().await;
            tokio::join!(post(String::new()), async { std::fs::write("hangs", "").unwrap() }).0
        }
        "Refuse" => {
            let mut status = Status::with_details(Code::Unavailable, "busy", vec![7, setting("detail") as u8].into());
            for value in ["soon", "later"] {
                status.metadata_mut().append("retry", value.parse().unwrap());
            }
            return Err(status);
        }
        _ => maps("answered"),
    }))
}

fn chat(request: Request<Streaming<Note>>) -> Response<Replies> {
    let mut notes = request.into_inner();
    let (sender, receiver) = mpsc::channel(4);
    let answer = async move {
        while let Ok(Some(note)) = notes.message().await {
            let _ = sender.send(Ok(post(note.text).await)).await;
        }
    };
    if setting("is_foreign") == 0 {
        spawn(answer);
    } else {
        tokio::spawn(answer);
    }
    Response::new(ReceiverStream::new(receiver))
}

async fn call(client: &Client<Channel>, method: &str, note: Note) -> Result<Note, Status> {
    let mut grpc = tonic::client::Grpc::new(client.clone());
    grpc.ready().await?;
    let path = format!("/board.Board/{method}").parse().unwrap();
    Ok(grpc.unary(Request::new(note), path, ProstCodec::default()).await?.into_inner())
}

async fn open_chat(client: &Client<Channel>) -> (mpsc::Sender<Note>, Streaming<Note>) {
    let mut grpc = tonic::client::Grpc::new(client.clone());
    grpc.ready().await.unwrap();
    let (sender, receiver) = mpsc::channel(1);
    let request = Request::new(ReceiverStream::new(receiver));
    let replies = grpc.streaming(request, "/board.Board/Chat".parse().unwrap(), ProstCodec::default()).await;
    (sender, replies.unwrap().into_inner())
}

/// Posts while a stream is open. The first stream is dropped, and the second ends regularly.
async fn talk(client: &Client<Channel>, name: &str) {
    for round in 0..2 {
        let (sender, mut replies) = open_chat(client).await;
        for number in 0..6 {
            jitter().await;
            sender.send(note(format!("{name}c{round}{number}"))).await.unwrap();
            println!("{}", replies.message().await.unwrap().unwrap().text);
            println!("{}", call(client, "Post", note(format!("{name}p{round}{number}"))).await.unwrap().text);
        }
        drop(sender);
        if round == 1 {
            assert_eq!(replies.message().await.unwrap(), None);
        }
    }
}

/// Tasks lock in both branches of a `join!`, and under a time limit that expires now and then.
async fn contend() {
    let hold = |text: String| async move {
        for _ in 0..3 {
            let mut notes = NOTES.lock().await;
            notes.push(text.clone());
            jitter().await;
        }
    };
    let tasks = [0, 1, 2].map(|task| {
        spawn(async move {
            jitter().await;
            tokio::join!(hold(format!("{task}a")), hold(format!("{task}b")));
        })
    });
    for _ in 0..8 {
        jitter().await;
        println!("{:?}", timeout(Duration::from_millis(15), NOTES.lock()).await.map(|notes| notes.len()));
    }
    for task in tasks {
        task.wait_spawn().await;
    }
    println!("{:?}", NOTES.lock().await);
}
