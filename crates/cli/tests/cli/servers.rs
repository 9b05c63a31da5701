//! Records unmodified servers under load, with their inputs, and replays them without a network.
//!
//! The test's own client sends the requests, and a signal ends the server. Each test makes one recording.
//!
//! As they come, memcached and redis have background threads that synchronise in ways which the sync level does not
//! record. They must replay at the serial level, and at the sync level without those threads. With those threads a replay
//! at the sync level may end in a divergence report, but never in a different result.

use crate::RELIVE;
use relive_testing::long;
use relive_testing::timed;
use relive_testing::timed::{Running, TOOL_FAILED, run, start};
use relive_testing::{needs, repetitions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_mins(2);
const START: Duration = Duration::from_secs(30);
const REPLAYS: usize = 2;
const SERIAL_RECORDINGS_LONG: usize = 5;
/// The number of concurrent connections.
const CLIENTS: usize = 4;

/// The level of a recording, and what its replays must do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Promise {
    SerialReplays,
    SyncReplays,
    SyncReplaysOrReports,
}

/// A port on which nothing listens.
fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a free port").port()
}

fn connect(port: u16) -> TcpStream {
    TcpStream::connect(("127.0.0.1", port)).expect("a connection")
}

/// Sends `SIGTERM` to the server, which is the recorder's child.
fn terminate(recorder: &Running) {
    for pid in timed::children(recorder.pid()) {
        timed::signal("TERM", pid);
    }
}

/// Records `server`, which listens on `port`, while `clients` sends requests. Then replays it without clients.
fn check(promise: Promise, server: &[&str], port: u16, folder: &Path, clients: &dyn Fn()) {
    needs::program(server[0]).require();
    let level = if promise == Promise::SerialReplays { "serial" } else { "sync" };
    let trace = folder.join("trace");
    let mut record = Command::new(RELIVE);
    record.args(["record", "--level", level, "-o"]).arg(&trace).arg("--").args(server).current_dir(folder);
    let mut recorder = start(&mut record);
    let listens = recorder.wait_until(START, |_| TcpStream::connect(("127.0.0.1", port)).is_ok());
    assert!(listens, "{server:?} does not listen");
    clients();
    terminate(&recorder);
    let recorded = recorder.wait(LIMIT);
    assert!(!recorded.stderr.contains("stopped") && !recorded.stderr.contains("ends here"), "{}", recorded.stderr);
    for number in 1..=REPLAYS {
        let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace).current_dir("/"), LIMIT);
        replayed.expect_clean_report();
        let has_diverged = replayed.code == TOOL_FAILED && replayed.stderr.contains(" diverged: ");
        if has_diverged && promise == Promise::SyncReplaysOrReports {
            continue;
        }
        assert_eq!(replayed.code, recorded.code, "replay {number} of {server:?}\n{}", replayed.stderr);
        assert_eq!(replayed.stdout, recorded.stdout, "replay {number} of {server:?}\n{}", replayed.stderr);
    }
}

/// One memcached client. Every third request stores a value; the others get a key that any client may have stored.
fn ask_memcached(port: u16, client: usize, requests: usize) {
    let mut stream = connect(port);
    stream.set_nodelay(true).expect("an option of the stream");
    let mut answers = BufReader::new(stream.try_clone().expect("the stream's other end"));
    let mut line = String::new();
    for request in 0..requests {
        let key = (request * 7 + client) % 500;
        if request % 3 == 0 {
            let value = format!("{client}-{request}").repeat(request % 20 + 1);
            let request = format!("set k{key} 0 0 {}\r\n{value}\r\n", value.len());
            stream.write_all(request.as_bytes()).expect("a request");
            line.clear();
            answers.read_line(&mut line).expect("an answer");
            assert_eq!(line, "STORED\r\n");
        } else {
            stream.write_all(format!("get k{key}\r\n").as_bytes()).expect("a request");
            line.clear();
            while !line.ends_with("END\r\n") {
                assert_ne!(answers.read_line(&mut line).expect("an answer"), 0);
            }
        }
    }
}

#[test(full)]
fn memcached_replays_at_the_serial_level() {
    for _ in 0..repetitions(1, SERIAL_RECORDINGS_LONG) {
        check_memcached(Promise::SerialReplays, &[]);
    }
}

#[test(full)]
fn memcached_replays_at_the_sync_level_without_its_maintenance_threads() {
    check_memcached(Promise::SyncReplays, &["-o", "no_lru_maintainer,no_lru_crawler,slab_automove=0"]);
}

/// Its maintenance threads read a clock in a plain variable, and the lengths of lists without their lock.
#[test(long)]
fn memcached_never_differs_silently_at_the_sync_level() {
    check_memcached(Promise::SyncReplaysOrReports, &[]);
}

fn check_memcached(promise: Promise, options: &[&str]) {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_port();
    let requests = if long() { 200_000 } else { 20_000 } / CLIENTS;
    // When started as root, memcached switches to a user who cannot open the trace.
    let text = port.to_string();
    let server = ["memcached", "-u", "nobody", "-p", &text, "-U", "0", "-t", "4", "-l", "127.0.0.1"];
    check(promise, &[&server, options].concat(), port, folder.path(), &|| {
        std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                scope.spawn(move || ask_memcached(port, client, requests));
            }
        });
    });
}

/// One redis client. It sets keys, increments a counter, and fills a list and a hash. Occasionally it makes a
/// background thread free a large value, and a child process rewrite the append-only file.
fn ask_redis(port: u16, client: usize, requests: usize) {
    let mut stream = connect(port);
    stream.set_nodelay(true).expect("an option of the stream");
    let mut answers = BufReader::new(stream.try_clone().expect("the stream's other end"));
    let mut line = String::new();
    let mut ask = |words: &[&str]| {
        let head = format!("*{}\r\n", words.len());
        let request = words.iter().fold(head, |request, word| request + &format!("${}\r\n{word}\r\n", word.len()));
        stream.write_all(request.as_bytes()).expect("a request");
        line.clear();
        answers.read_line(&mut line).expect("an answer");
        assert!(line.starts_with(['+', ':']), "{words:?}: {line}");
    };
    for request in 0..requests {
        let (key, value) = (format!("k{}", request % 50), format!("{client}-{request}").repeat(request % 9 + 1));
        match request % 5 {
            0 => ask(&["SET", &key, &value]),
            1 => ask(&["INCR", &format!("count{client}")]),
            2 => ask(&["RPUSH", &format!("list{}", client % 2), &value]),
            3 => ask(&["HSET", "hash", &key, &value]),
            _ if request % 500 == 499 => ask(&["UNLINK", "list0", "hash"]),
            _ => ask(&["APPEND", &key, "more"]),
        }
    }
}

#[test(full)]
fn redis_replays_at_the_serial_level() {
    for _ in 0..repetitions(1, SERIAL_RECORDINGS_LONG) {
        check_redis(Promise::SerialReplays, &[]);
    }
}

#[test(full)]
fn redis_replays_at_the_sync_level_without_its_allocators_thread() {
    check_redis(Promise::SyncReplays, &["--jemalloc-bg-thread", "no"]);
}

/// jemalloc's thread depends on counters that other threads change with atomic instructions.
#[test(full)]
fn redis_never_differs_silently_at_the_sync_level() {
    check_redis(Promise::SyncReplaysOrReports, &[]);
}

fn check_redis(promise: Promise, options: &[&str]) {
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path();
    let port = free_port();
    let text = port.to_string();
    let requests = if long() { 200_000 } else { 20_000 } / CLIENTS;
    let server =
        ["redis-server", "--port", &text, "--bind", "127.0.0.1", "--appendonly", "yes", "--appendfsync", "everysec"];
    check(promise, &[&server, options].concat(), port, here, &|| {
        std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                scope.spawn(move || ask_redis(port, client, requests));
            }
        });
        for gone in ["appendonlydir", "dump.rdb"].map(|name| here.join(name)) {
            let _ = std::fs::remove_dir_all(&gone);
            let _ = std::fs::remove_file(&gone);
        }
    });
}

const NGINX: &str = "daemon off; worker_processes 2; error_log FOLDER/error.log; pid FOLDER/pid;
events { worker_connections 64; }
http {
    access_log FOLDER/access.log;
    client_body_temp_path FOLDER/t1; proxy_temp_path FOLDER/t2; fastcgi_temp_path FOLDER/t3;
    uwsgi_temp_path FOLDER/t4; scgi_temp_path FOLDER/t5;
    server { listen 127.0.0.1:PORT; root FOLDER; location /now { return 200 \"$msec $pid\"; } }
}
";

fn ask_nginx(port: u16, path: &str, wanted: usize) {
    let mut stream = connect(port);
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").expect("a request");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("an answer");
    assert!(answer.starts_with(b"HTTP/1.1 200") && answer.len() > wanted, "{}", String::from_utf8_lossy(&answer));
}

#[test]
fn nginx_with_two_workers() {
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path();
    // When nginx is started as root, its workers switch to another user.
    std::fs::set_permissions(here, PermissionsExt::from_mode(0o755)).expect("a folder of our own");
    let port = free_port();
    std::fs::write(here.join("large"), vec![b'x'; 300_000]).expect("a file to serve");
    let settings = NGINX.replace("FOLDER", here.to_str().expect("UTF-8")).replace("PORT", &port.to_string());
    std::fs::write(here.join("settings"), settings).expect("the settings");
    let settings = here.join("settings");
    let server = ["nginx", "-p", here.to_str().expect("UTF-8"), "-c", settings.to_str().expect("UTF-8")];
    check(Promise::SyncReplays, &server, port, here, &|| {
        for _ in 0..40 {
            ask_nginx(port, "/now", 0);
            ask_nginx(port, "/large", 300_000);
        }
        for gone in ["large", "settings"] {
            std::fs::remove_file(here.join(gone)).expect("a removable file");
        }
    });
}
