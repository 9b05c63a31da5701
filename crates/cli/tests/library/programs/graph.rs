//! A random graph of requests on three processors, for the equivalence theorem of the RPC paper (section 4.2).
//!
//! The seed fixes the program. What a handler emits depends on its request and on the state of its entry point, and so
//! on the order of admissions. Each processor writes the file `history-N`: its part of the mapping M from requests to
//! handlers, and the emissions of each handler.

use super::jitter;
use relive_rpc::{EntryPoint, Limit, Processor, Remote, State};
use relive_testing::rng::Rng;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

const PROCESSORS: usize = 3;
/// Entry point E lives on processor E % 3. It calls only higher ones, so that exclusive entry points cannot deadlock.
const ENTRIES: usize = 9;

#[derive(Clone, PartialEq, prost::Message)]
struct Request {
    /// The path of request numbers from the main task, which identifies the request.
    #[prost(string, tag = "1")]
    label: String,
    #[prost(uint64, tag = "2")]
    value: u64,
}

struct Graph {
    remotes: Vec<Remote>,
    history: Mutex<Vec<String>>,
}

pub(super) async fn run(seed: u64, index: usize) {
    let processor = Processor::new(&format!("p{index}")).unwrap();
    let address = |index| format!("127.0.0.1:{}", 5000 + index);
    let remotes =
        (0..PROCESSORS).map(|index| processor.connect(format!("http://{}", address(index))).unwrap()).collect();
    let (graph, stop) = (Arc::new(Graph { remotes, history: Mutex::default() }), Arc::new(Notify::new()));
    let mut entry_points: Vec<_> =
        (index..ENTRIES).step_by(PROCESSORS).map(|entry| entry_point(&graph, seed, entry)).collect();
    entry_points.push(EntryPoint::concurrent(
        "control",
        Limit::UNLIMITED,
        Arc::clone(&stop),
        |stop, is_stop: bool| async move {
            if is_stop {
                stop.notify_one();
            }
            Ok(())
        },
    ));
    entry_points.push(EntryPoint::concurrent(
        "connect",
        Limit::UNLIMITED,
        Arc::clone(&graph),
        |graph, ()| async move {
            graph.connect().await;
            Ok(())
        },
    ));
    let listener = tokio::net::TcpListener::bind(address(index)).await.unwrap();
    let server = tokio::spawn(processor.serve(listener, entry_points, async move { stop.notified().await }));
    if index == 0 {
        graph.lead(seed).await;
    }
    server.await.unwrap().unwrap();
    let mut history = graph.history.lock().unwrap().clone();
    history.sort();
    std::fs::write(format!("history-{index}"), history.join("\n") + "\n").unwrap();
}

fn entry_point(graph: &Arc<Graph>, seed: u64, entry: usize) -> EntryPoint {
    let (graph, name) = (Arc::clone(graph), format!("e{entry}"));
    if Rng::new(seed * 100 + entry as u64).below(3) == 0 {
        return EntryPoint::concurrent(&name, Limit::at_most(3), (), move |_, request: Request| {
            let graph = Arc::clone(&graph);
            async move { Ok(graph.handle(entry + 1, request).await) }
        });
    }
    EntryPoint::exclusive(&name, (0, seed), move |mut state: State<(u64, u64)>, request: Request| {
        let graph = Arc::clone(&graph);
        async move {
            state.0 += 1;
            graph.note(format!("M {} is handler {} of e{entry}", request.label, state.0));
            state.1 = graph.handle(entry + 1, Request { value: mix(request.value, state.1), ..request }).await;
            Ok(state.1)
        }
    })
}

fn mix(a: u64, b: u64) -> u64 {
    (a ^ b.rotate_left(17)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Graph {
    fn note(&self, line: String) {
        self.history.lock().unwrap().push(line);
    }

    /// If the first call on a channel is dropped, tonic leaves the connection without a handshake, and the server's
    /// graceful shutdown then waits for ever. So every channel is connected before the graph runs.
    async fn connect(&self) {
        for remote in &self.remotes {
            while remote.call::<bool, ()>("control", false).await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }

    async fn lead(self: &Arc<Self>, seed: u64) {
        self.connect().await;
        for remote in &self.remotes {
            remote.call::<(), ()>("connect", ()).await.unwrap();
        }
        let roots = (0..6).map(|root| {
            let graph = Arc::clone(self);
            relive_rpc::spawn(async move {
                graph.handle(0, Request { label: root.to_string(), value: mix(seed, root) }).await
            })
        });
        for root in roots.collect::<Vec<_>>() {
            println!("{:x}", root.wait_spawn().await);
        }
        for remote in self.remotes.iter().rev() {
            remote.call::<bool, ()>("control", true).await.unwrap();
        }
    }

    /// Emits requests to entry points from `lowest` on, in one of several styles, and mixes their results.
    async fn handle(self: &Arc<Self>, lowest: usize, request: Request) -> u64 {
        let mut rng = Rng::new(request.value);
        if rng.below(2) == 0 {
            jitter().await;
        }
        if lowest == ENTRIES {
            return request.value;
        }
        let style = rng.below(7);
        let [a, b, c] = [0, 1, 2].map(|number| {
            let entry = lowest + rng.below(ENTRIES - lowest);
            let (graph, remote) = (Arc::clone(self), self.remotes[entry % PROCESSORS].clone());
            let label = format!("{}.{number}", request.label);
            move |value| async move {
                graph.note(format!("E {label} goes to e{entry} with {value:x}"));
                // A call finds its server stopped only if this handler's caller has already abandoned it.
                remote.call(&format!("e{entry}"), Request { label, value }).await.unwrap_or(0u64)
            }
        });
        let value = request.value;
        match style {
            0 => b(a(value).await).await,
            1 => {
                let (first, second) = tokio::join!(async { c(a(value).await).await }, b(value));
                mix(first, second)
            }
            2 => {
                let (mut first, second, mut failures) = (relive_rpc::spawn(a(value)), relive_rpc::spawn(b(value)), 0);
                while !first.test_spawn().await {
                    failures += 1;
                    jitter().await;
                }
                mix(first.wait_spawn().await ^ failures, second.wait_spawn().await)
            }
            3 => tokio::select! { biased; first = a(value) => first, second = b(!value) => second },
            4 => relive_rpc::timeout(Duration::from_millis(4), a(value)).await.unwrap_or(value),
            5 => a(mix(value, relive_rpc::nondet(std::process::id).into())).await,
            _ => value,
        }
    }
}
