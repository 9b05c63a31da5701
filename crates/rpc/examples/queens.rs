//! The N-queens process farm of the RPC replay paper, on four processes.
//!
//! The master starts three workers. It hands out one task for each placement of the first two queens, to whichever
//! worker is idle. The workers report each solution to an entry point of the master, so the order of the solutions
//! differs from run to run. A replay repeats it:
//!
//! ```text
//! relive record --level library -o trace -- queens [QUEENS]
//! relive replay trace
//! ```
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

use relive_rpc::{EntryPoint, Limit, Processor, Remote, Spawned, State};
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::Status;

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

const WORKERS: usize = 3;

/// A board whose first rows have their queens.
#[derive(Clone, prost::Message)]
struct Board {
    #[prost(uint32, tag = "1")]
    size: u32,
    /// The column of the queen in each row.
    #[prost(uint32, repeated, tag = "2")]
    queens: Vec<u32>,
}

impl Board {
    /// All ways to add queens until there are `count`.
    fn placements(self, count: usize) -> Vec<Self> {
        if self.queens.len() == count {
            return vec![self];
        }
        let is_safe = |column: &u32| {
            let mut above = self.queens.iter().rev().zip(1..);
            above.all(|(queen, distance)| queen != column && queen.abs_diff(*column) != distance)
        };
        let with_queen = |column| Self { size: self.size, queens: [&self.queens[..], &[column]].concat() };
        (0..self.size).filter(is_safe).flat_map(|column| with_queen(column).placements(count)).collect()
    }
}

async fn master(size: u32) -> Result<()> {
    let processor = Processor::new("master")?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    // The entry point admits one request at a time. That order is recorded, and it decides what is printed.
    let report = EntryPoint::exclusive("report", 0, |mut count: State<u64>, solution: Board| async move {
        *count += 1;
        println!("solution {}: {:?}", *count, solution.queens);
        Ok(())
    });
    tokio::spawn(processor.serve(listener, [report], std::future::pending()));

    let (mut children, mut workers) = (Vec::new(), Vec::new());
    for number in 0..WORKERS {
        let (child, worker_port) = start_worker(number, port)?;
        children.push(child);
        workers.push(processor.connect(format!("http://127.0.0.1:{worker_port}"))?);
    }
    let found = farm(&workers, Board { size, queens: Vec::new() }.placements(2)).await?;
    for (number, solutions) in found.iter().enumerate() {
        println!("worker {number} found {solutions} solutions");
    }
    for mut child in children {
        // `wait` closes the worker's standard input, which tells it to end.
        let status = child.wait()?;
        if !status.success() {
            return Err(format!("a worker has failed: {status}").into());
        }
    }
    Ok(())
}

/// Keeps every worker busy until no task is left. Returns how many solutions each has found.
async fn farm(workers: &[Remote], tasks: Vec<Board>) -> Result<Vec<u64>> {
    let mut tasks = tasks.into_iter();
    let mut next_task = |worker: &Remote| tasks.next().map(|task| worker.spawn("solve", task));
    let mut calls: Vec<Option<Spawned<Result<u64, Status>>>> = workers.iter().map(&mut next_task).collect();
    let mut found = vec![0; workers.len()];
    while calls.iter().any(Option::is_some) {
        for (number, slot) in calls.iter_mut().enumerate() {
            let Some(mut call) = slot.take() else { continue };
            // The answer depends on timing, so it is recorded too.
            if call.test_spawn().await {
                found[number] += call.wait_spawn().await?;
                *slot = next_task(&workers[number]);
            } else {
                *slot = Some(call);
            }
        }
        // Leaves the CPU to the workers. A sleep has no result, so there is nothing to record.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(found)
}

/// Starts this program as a worker, and returns the process with the port on which it listens.
fn start_worker(number: usize, master_port: u16) -> Result<(Child, u16)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--worker", &number.to_string(), &master_port.to_string()]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let line = child.stdout.take().and_then(|pipe| BufReader::new(pipe).lines().next());
    Ok((child, line.ok_or("a worker has ended before it listened")??.parse()?))
}

async fn worker(number: &str, master_port: &str) -> Result<()> {
    // A replay finds a processor's history by its name. Ports may differ from the recording.
    let processor = Processor::new(&format!("worker-{number}"))?;
    let master = processor.connect(format!("http://127.0.0.1:{}", master_port.parse::<u16>()?))?;
    let solve = EntryPoint::concurrent("solve", Limit::ONE, master, |master: Arc<Remote>, task: Board| async move {
        let size = task.size as usize;
        let mut count = 0_u64;
        for solution in task.placements(size) {
            master.call::<Board, ()>("report", solution).await?;
            count += 1;
        }
        Ok(count)
    });
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?.port());
    Ok(processor.serve(listener, [solve], end_of_input()).await?)
}

/// Completes when the master closes the pipe. The kernel does that too if the master dies, so no worker is left over.
async fn end_of_input() {
    let _ = tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await;
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match &arguments[..] {
        [] => master(8).await,
        [size] => match size.parse() {
            Ok(size @ 4..=14) => master(size).await,
            _ => usage(),
        },
        [flag, number, master_port] if flag == "--worker" => worker(number, master_port).await,
        _ => usage(),
    };
    if let Err(error) = outcome {
        eprintln!("queens: {error}");
        std::process::exit(1);
    }
}

fn usage() -> ! {
    eprintln!("usage: queens [QUEENS (4 to 14)]");
    std::process::exit(2);
}
