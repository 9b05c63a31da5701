//! The Rust programs that the tests record: the crates' examples, and programs written for the tests.
#![allow(clippy::print_stdout, reason = "what they print is what the tests compare")]

mod board;
mod clients;
#[path = "../../../sync/examples/gauss.rs"]
mod gauss;
mod graph;
#[path = "../../../sync/examples/knight.rs"]
mod knight;
mod lab;
#[path = "../../../rpc/examples/models.rs"]
mod models;
mod polls;
#[path = "../../../rpc/examples/queens.rs"]
mod queens;

use relive_rpc::{EntryPoint, Limit, Processor};
use relive_sync::{Exclusive, choose, observe};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub(crate) fn run(name: &str) {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let runtime = || tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    match (name, &words[..]) {
        ("gauss", _) => gauss::main(),
        ("knight", _) => knight::main(),
        ("models", _) => models::main(),
        ("queens", _) => queens::main(),
        ("limit", []) => runtime().block_on(limit()),
        ("polls", [case]) => runtime().block_on(polls::run(case)),
        ("panics", []) => panics(),
        ("lab", [role, name, addresses @ ..]) if role == "serve" => runtime().block_on(lab::serve(name, addresses)),
        ("lab", [case, name, address]) => runtime().block_on(clients::run(case, name, address)),
        ("board", [case, name]) => runtime().block_on(board::run(case, name)),
        ("graph", [seed, index]) => runtime().block_on(graph::run(seed.parse().unwrap(), index.parse().unwrap())),
        _ => panic!("no program {name} {words:?}"),
    }
}

/// A number from a file that a test may change between recording and replay.
fn setting(name: &str) -> u64 {
    std::fs::read_to_string(name).map_or(0, |text| text.parse().unwrap())
}

/// Sleeps for a time that relive does not record, so that each run has different timing.
async fn jitter() {
    let noise = SystemTime::UNIX_EPOCH.elapsed().unwrap().subsec_micros();
    tokio::time::sleep(Duration::from_millis(2 + u64::from(noise % 4))).await;
}

/// The third thread to arrive panics in its guard, and another one in the predicate of a poll.
fn panics() {
    let arrivals = Exclusive::new(Vec::new());
    let outcomes = std::thread::scope(|scope| {
        let arrive = |worker| {
            let arrivals = &arrivals;
            scope.spawn(move || {
                std::thread::sleep(Duration::from_micros(choose(2000) as u64));
                let mut arrivals = arrivals.lock();
                arrivals.push(worker);
                assert!(arrivals.len() != 3, "in a guard");
            })
        };
        let mut threads: Vec<_> = (0..5).map(arrive).collect();
        threads.push(
            scope.spawn(|| drop(arrivals.lock_when(|arrivals| arrivals.len() > 1 && panic_with(arrivals.len())))),
        );
        threads.into_iter().map(|thread| thread.join().is_ok()).collect::<Vec<_>>()
    });
    println!("{:?} {outcomes:?} {}", arrivals.into_inner(), observe(|| format!("{:?}", SystemTime::now())));
}

fn panic_with(count: usize) -> bool {
    println!("the predicate sees {count}");
    panic!("in a predicate")
}

/// Prints the most handlers that ran at once. Then two tasks break the rules: they share a client and call `nondet`.
async fn limit() {
    let processor = Processor::new("limited").unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let remote = Arc::new(processor.connect(format!("http://{}", listener.local_addr().unwrap())).unwrap());
    let state = (relive_rpc::Mutex::new(0u32), tokio::sync::Barrier::new(3));
    let work = EntryPoint::concurrent("work", Limit::at_most(3), state, |state, ()| async move {
        let running = {
            let mut count = state.0.lock().await;
            *count += 1;
            *count
        };
        state.1.wait().await;
        jitter().await;
        *state.0.lock().await -= 1;
        Ok(running)
    });
    tokio::spawn(processor.serve(listener, [work], std::future::pending()));
    let mut most = 0;
    for call in (0..12).map(|_| remote.spawn::<(), u32>("work", ())).collect::<Vec<_>>() {
        most = most.max(call.wait_spawn().await.unwrap());
    }
    println!("at most {most}");
    for remote in [Arc::clone(&remote), remote] {
        let call = async move { remote.call::<u32, ()>("absent", relive_rpc::nondet(|| 1)).await };
        println!("{}", tokio::spawn(call).await.unwrap().unwrap_err().message());
    }
}
