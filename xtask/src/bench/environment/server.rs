//! Measures how long memcached and redis take for a fixed number of requests.
//!
//! These servers do not exit by themselves, and the time is measured at their clients.

use super::Case;
use crate::bench::Paths;
use crate::run::child_of;
use crate::soak::Connection;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// Number of concurrent connections. Each waits for a response before its next request.
const CLIENTS: u64 = 4;
/// Number of requests per connection.
const REQUESTS: u64 = 25_000;
const REQUESTS_SMALL: u64 = 500;
const LISTEN_TIMEOUT: Duration = Duration::from_mins(1);

/// The servers' row names in the report.
const MEMCACHED: &str = "memcached -t 4";
const REDIS: &str = "redis, with a log";

/// Returns the servers' command lines. [`serve`] appends the port number.
pub(super) fn cases(paths: &Paths) -> [Case; 2] {
    let log = log(paths).display().to_string();
    // When started as root, memcached switches to another user, as it does as a service.
    let memcached = ["memcached", "-t", "4", "-U", "0", "-u", "nobody", "-l", "127.0.0.1", "-p"];
    let redis = ["redis-server", "--bind", "127.0.0.1", "--save", "", "--appendonly", "yes", "--dir", &log, "--port"];
    let case =
        |name, words: &[&str]| Case { name, command: words.iter().map(|&word| word.to_owned()).collect(), field: None };
    [case(MEMCACHED, &memcached), case(REDIS, &redis)]
}

/// The directory of redis's append-only log.
fn log(paths: &Paths) -> PathBuf {
    paths.scratch.join("log")
}

/// Whether this case is one of the servers.
pub(super) fn is_server(case: &Case) -> bool {
    [MEMCACHED, REDIS].contains(&case.name)
}

/// Starts the server, sends the requests, and stops it with `SIGTERM`. Returns the seconds that the requests took.
pub(super) fn serve(paths: &Paths, case: &Case, mut command: Command, small: bool) -> Result<f64, String> {
    let requests = if small { REQUESTS_SMALL } else { REQUESTS };
    let program = &case.command[0];
    let what = |what: &str, cause: io::Error| format!("{what} {program}: {cause}");
    // redis would first load the log of an earlier run.
    let _ = fs::remove_dir_all(log(paths));
    fs::create_dir_all(log(paths)).map_err(|cause| what("create a directory for", cause))?;
    let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    let port = free.map_err(|cause| what("find a port for", cause))?.port();
    command.arg(port.to_string()).stdin(Stdio::null()).stdout(Stdio::null());
    let mut child = command.spawn().map_err(|cause| what("start", cause))?;
    let client: fn(u64, u16, u64) -> io::Result<()> = if case.name == REDIS { ask_redis } else { ask_memcached };
    let asked = listens(port).then(|| ask(port, requests, client));
    end(&mut child).map_err(|cause| what("stop", cause))?;
    asked.ok_or_else(|| format!("{program} did not start listening"))?.map_err(|cause| what("query", cause))
}

fn listens(port: u16) -> bool {
    let begin = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        if begin.elapsed() > LISTEN_TIMEOUT {
            return false;
        }
        thread::sleep(Duration::from_millis(5));
    }
    true
}

/// Runs the clients and returns the seconds from the first request to the last response.
fn ask(port: u16, requests: u64, client: fn(u64, u16, u64) -> io::Result<()>) -> io::Result<f64> {
    let begin = Instant::now();
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || client(number, port, requests))).collect();
        clients.into_iter().try_for_each(|client| client.join().expect("a client does not panic"))
    })?;
    Ok(begin.elapsed().as_secs_f64())
}

/// A Weyl sequence, which covers all keys and sizes in a scattered order.
fn random(client: u64, requests: u64) -> impl Iterator<Item = u64> {
    (client << 32..).map(|number| number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20).take(requests as usize)
}

fn ask_memcached(client: u64, port: u16, requests: u64) -> io::Result<()> {
    let mut connection = Connection::open(port)?;
    random(client, requests).try_for_each(|random| connection.request(random))
}

/// Of every eight requests, two are `SET`, five `GET` and one `INCR`.
fn ask_redis(client: u64, port: u16, requests: u64) -> io::Result<()> {
    const KEYS: u64 = 10_000;
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_nodelay(true)?;
    let mut answers = BufReader::new(stream.try_clone()?);
    let mut line = String::new();
    for random in random(client, requests) {
        let key = random / 8 % KEYS;
        let request = match random % 8 {
            0 | 1 => format!("SET k{key} {}\r\n", "v".repeat((random / 64 % 100) as usize + 1)),
            2 => format!("INCR c{}\r\n", key % 16),
            _ => format!("GET k{key}\r\n"),
        };
        stream.write_all(request.as_bytes())?;
        line.clear();
        answers.read_line(&mut line)?;
        match line.as_bytes().first() {
            Some(b'+' | b':') => {}
            Some(b'$') if line.starts_with("$-1") => {}
            Some(b'$') => drop(answers.read_line(&mut line)?),
            _ => return Err(io::Error::other(format!("unexpected response {line:?} to {request:?}"))),
        }
    }
    Ok(())
}

/// Stops the server, which is the child process or, under relive, its child.
fn end(child: &mut Child) -> io::Result<()> {
    let server = child_of(child.id()).unwrap_or(child.id());
    kill(Pid::from_raw(server as i32), Signal::SIGTERM)?;
    child.wait().map(drop)
}
