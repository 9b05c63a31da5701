//! The five synthetic programs with which the RPC replay paper measures recording (its section 5), on four processes.
//!
//! Each program is a tree of requests. A request computes, forks its children onto the processors, and waits for them.
//! The models differ in the shape of the tree and the size of the messages. The work and the checksum are the same in
//! every run. The order in which the leaves reach their processors is not, and a replay repeats it:
//!
//! ```text
//! relive record --level library -o trace -- models [MODEL [RATIO [SIZE [STEPS]]]]
//! relive replay trace
//! ```
//!
//! RATIO is computation to communication, such as `10:1`, and SIZE is how often the tree is run. STEPS is the number of
//! steps of computation that cost as much as the communication of one request. It is an argument because a program that
//! calibrated itself would do different work in each run. `cargo xtask bench --library` measures it.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

use relive_rpc::{EntryPoint, Limit, Processor, Remote, State};
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use tokio::net::TcpListener;
use tonic::Status;

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

const USAGE: &str = "usage: models [divide|search|iteration|master|strassen [RATIO (such as 10:1) [SIZE [STEPS]]]]";
const PROCESSORS: u64 = 4;
/// A rough value of STEPS for a release build.
const STEPS: u32 = 20_000;
/// The data of a request and of its reply, except in Strassen's product.
const MESSAGE_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
enum Model {
    /// Divide and parallelize: a balanced binary tree.
    Divide = 0,
    /// A Prolog-like search: an unbalanced tree.
    Search = 1,
    /// Regular iteration: the same number of forks in each phase.
    Iteration = 2,
    /// Master and slaves: another number of forks in each phase.
    Master = 3,
    /// Strassen's matrix product: seven products of matrices of half the side.
    Strassen = 4,
}

impl Model {
    /// How many children a node forks in each of its phases. A leaf has no phases.
    fn phases(self, depth: u32, seed: u64) -> Vec<u64> {
        match (self, depth) {
            (Self::Divide, 0..6) => vec![2],
            (Self::Search, 0) => vec![4],
            (Self::Search, 1..7) if seed % 5 < 3 => vec![1 + (seed >> 8) % 4],
            (Self::Iteration, 0) => vec![8; 12],
            (Self::Master, 0) => (0..12).map(|phase| 1 + mix(seed ^ phase) % 16).collect(),
            (Self::Strassen, 0..2) => vec![7],
            _ => Vec::new(),
        }
    }

    fn message_bytes(self, depth: u32) -> usize {
        let side = 64 >> depth;
        if self == Self::Strassen { side * side * size_of::<f64>() } else { MESSAGE_BYTES }
    }
}

/// A node of the tree. Its seed decides where it runs and what its subtree looks like.
#[derive(Clone, prost::Message)]
struct Node {
    #[prost(enumeration = "Model", tag = "1")]
    model: i32,
    #[prost(uint32, tag = "2")]
    depth: u32,
    #[prost(fixed64, tag = "3")]
    seed: u64,
    #[prost(uint64, tag = "4")]
    steps: u64,
    #[prost(bytes = "vec", tag = "5")]
    data: Vec<u8>,
}

/// The result of a subtree.
#[derive(Clone, prost::Message)]
struct Outcome {
    #[prost(uint64, tag = "1")]
    requests: u64,
    #[prost(fixed64, tag = "2")]
    checksum: u64,
    /// A hash of each leaf's position in the order of arrivals at its processor.
    #[prost(fixed64, tag = "3")]
    order: u64,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

impl Outcome {
    fn add(&mut self, child: &Self) {
        self.requests += child.requests;
        self.checksum = mix(self.checksum ^ child.checksum);
        self.order = mix(self.order ^ child.order);
    }
}

impl Node {
    fn new(model: Model, depth: u32, seed: u64, steps: u64) -> Self {
        Self { model: model.into(), depth, seed, steps, data: vec![seed as u8; model.message_bytes(depth)] }
    }

    fn phases(&self) -> Vec<u64> {
        self.model().phases(self.depth, self.seed)
    }

    /// The processor and the entry point that run this node.
    fn destination<'a>(&self, processors: &'a [Remote]) -> (&'a Remote, &'static str) {
        (&processors[((self.seed >> 32) % PROCESSORS) as usize], if self.phases().is_empty() { "leaf" } else { "fork" })
    }

    /// The node's own work. Each step needs the result of the one before, so the compiler cannot shorten the loop.
    fn compute(self) -> Outcome {
        let checksum = (0..self.steps).fold(self.seed, |value, _| mix(value));
        Outcome { requests: 1, checksum, order: 0, data: self.data }
    }
}

/// One step of computation, which also serves as a hash function.
fn mix(value: u64) -> u64 {
    (value ^ (value >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1)
}

/// Runs an inner node: the paper's `Spawn` for each child of a phase, then `WaitSpawn` for each.
async fn fork(processors: Arc<Vec<Remote>>, node: Node) -> Result<Outcome, Status> {
    let (model, depth, seed, steps, phases) = (node.model(), node.depth, node.seed, node.steps, node.phases());
    let mut outcome = node.compute();
    let mut children = (1..).map(|number| Node::new(model, depth + 1, mix(mix(seed ^ number)), steps));
    for forks in phases {
        let mut calls = Vec::new();
        for child in children.by_ref().take(forks as usize) {
            let (processor, entry_point) = child.destination(&processors);
            calls.push(processor.spawn::<Node, Outcome>(entry_point, child));
        }
        for call in calls {
            outcome.add(&call.wait_spawn().await?);
        }
    }
    Ok(outcome)
}

async fn leaf(mut arrivals: State<u64>, node: Node) -> Result<Outcome, Status> {
    *arrivals += 1;
    Ok(Outcome { order: *arrivals, ..node.compute() })
}

/// An inner node waits for children that may run on its own processor, so `fork` must not have a limit. It can do
/// without one because it changes no state. `leaf` does, and is therefore exclusive.
fn entry_points(processors: Vec<Remote>) -> [EntryPoint; 2] {
    [EntryPoint::concurrent("fork", Limit::UNLIMITED, processors, fork), EntryPoint::exclusive("leaf", 0, leaf)]
}

/// Connects to every processor, including the caller's own. `ports` is separated by spaces.
fn connect(processor: &Processor, ports: &str) -> Result<Vec<Remote>> {
    let connect = |port: &str| Ok(processor.connect(format!("http://127.0.0.1:{}", port.parse::<u16>()?))?);
    ports.split(' ').map(connect).collect()
}

/// The first process: starts the others, runs the trees, and prints the result.
async fn first(Job { model, size, steps }: Job) -> Result<()> {
    let processor = Processor::new("processor-0")?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (children, ports) = start_others(listener.local_addr()?.port())?;
    let processors = connect(&processor, &ports)?;
    tokio::spawn(processor.serve(listener, entry_points(processors.clone()), std::future::pending()));

    let mut total = Outcome::default();
    for tree in 1..=size {
        let root = Node::new(model, 0, mix(mix(tree)), steps);
        let (processor, entry_point) = root.destination(&processors);
        total.add(&processor.call(entry_point, root).await?);
    }
    println!("{model:?}: requests={} checksum={:016x}", total.requests, total.checksum);
    println!("order={:016x}", total.order);

    for mut child in children {
        // `wait` closes the child's standard input, which tells it to end.
        let status = child.wait()?;
        if !status.success() {
            return Err(format!("a processor has failed: {status}").into());
        }
    }
    Ok(())
}

/// Starts the other processes. Each writes its port to a pipe, and then reads the ports of all from another.
fn start_others(own_port: u16) -> Result<(Vec<Child>, String)> {
    let (mut children, mut ports) = (Vec::new(), vec![own_port.to_string()]);
    for number in 1..PROCESSORS {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--processor", &number.to_string()]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let line = child.stdout.take().and_then(|pipe| BufReader::new(pipe).lines().next());
        ports.push(line.ok_or("a processor has ended before it listened")??);
        children.push(child);
    }
    let ports = ports.join(" ");
    for pipe in children.iter_mut().filter_map(|child| child.stdin.as_mut()) {
        writeln!(pipe, "{ports}")?;
    }
    Ok((children, ports))
}

/// One of the other processes. It serves until the first one closes the pipe or dies.
async fn other(number: &str) -> Result<()> {
    let processor = Processor::new(&format!("processor-{number}"))?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?.port());
    let ports = io::stdin().lines().next().ok_or("the first process has ended")??;
    let end_of_input = async {
        let _ = tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await;
    };
    Ok(processor.serve(listener, entry_points(connect(&processor, &ports)?), end_of_input).await?)
}

/// What the arguments ask for.
struct Job {
    model: Model,
    size: u64,
    /// The steps of computation in each request.
    steps: u64,
}

impl Job {
    fn parse(arguments: &[String]) -> Option<Self> {
        let word = |index: usize| arguments.get(index).map(String::as_str);
        let number = |word: &str| word.parse::<u32>().ok().map(u64::from);
        let model = match word(0).unwrap_or("divide") {
            "divide" => Model::Divide,
            "search" => Model::Search,
            "iteration" => Model::Iteration,
            "master" => Model::Master,
            "strassen" => Model::Strassen,
            _ => return None,
        };
        let (computation, communication) = word(1).unwrap_or("1:1").split_once(':')?;
        let size = word(2).map_or(Some(1), number)?;
        let steps_per_request = word(3).map_or(Some(STEPS.into()), number)?;
        let steps = (steps_per_request * number(computation)?).checked_div(number(communication)?)?;
        (arguments.len() <= 4).then_some(Self { model, size, steps })
    }
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match (&arguments[..], Job::parse(&arguments)) {
        ([flag, number], _) if flag == "--processor" => other(number).await,
        (_, Some(job)) => first(job).await,
        (_, None) => {
            eprintln!("{USAGE}");
            std::process::exit(2);
        }
    };
    if let Err(error) = outcome {
        eprintln!("models: {error}");
        std::process::exit(1);
    }
}
