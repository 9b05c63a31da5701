//! Records an unmodified network client, curl, against a local server and replays it without the server.
//!
//! `crates/cli/tests/cli/servers.rs` records the server side instead.

use crate::RELIVE;
use relive_testing::needs;
use relive_testing::text;
use relive_testing::timed::{Ended, Running, run, start};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_mins(1);
const START: Duration = Duration::from_secs(30);
const REPLAYS: usize = 3;
/// A placeholder in curl's arguments for the server's port.
const PORT: &str = "PORT";

/// Starts a web server for the files in `folder`. Returns the server and the port that it chose.
fn serve(folder: &Path) -> (Running, String) {
    needs::PYTHON.require();
    needs::program("curl").require();
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-u", "-m", "http.server", "0", "--bind", "127.0.0.1"]).current_dir(folder);
    let mut server = start(&mut command);
    let said = |server: &Running| String::from_utf8_lossy(&server.stdout_so_far()).into_owned();
    assert!(server.wait_until(START, |server| said(server).contains(" port ")), "the server does not listen");
    let said = said(&server);
    let port = said.split(" port ").nth(1).and_then(|rest| rest.split(' ').next()).expect("its port");
    (server, port.to_owned())
}

/// The results of a recorded client, saved before the server and the inputs are removed.
struct ClientRun {
    recorded: Ended,
    /// The contents of the file `copy`, if the client created it.
    copy: Option<Vec<u8>>,
}

/// Records curl with `arguments` against a server of `page`, which is killed first unless `up` is set. Then replays
/// curl without the server and the files.
fn check(arguments: &[&str], page: &[u8], up: bool, status: i32) -> ClientRun {
    let scratch = tempfile::tempdir().expect("a folder");
    let (here, served, trace) =
        (scratch.path().join("here"), scratch.path().join("served"), scratch.path().join("trace"));
    for folder in [&here, &served] {
        std::fs::create_dir(folder).expect("a folder");
    }
    std::fs::write(served.join("page"), page).expect("the page");
    let (mut server, port) = serve(&served);
    if !up {
        server.kill_group();
        let gone = server.wait_until(START, |_| TcpStream::connect(format!("127.0.0.1:{port}")).is_err());
        assert!(gone, "the server still listens");
    }
    let arguments: Vec<String> = arguments.iter().map(|word| word.replace(PORT, &port)).collect();
    let mut record = Command::new(RELIVE);
    record.args(["record", "-q", "-o"]).arg(&trace).args(["--", "curl"]).args(arguments);
    // Ignore the user's settings and any proxy.
    record.env("HOME", &here).env("no_proxy", "*").current_dir(&here);
    let recorded = run(&mut record, LIMIT).expect_code(status);
    assert!(!recorded.stderr.contains("relive: "), "{}", recorded.stderr);
    server.kill_group();
    let copy = std::fs::read(here.join("copy")).ok();
    for folder in [&here, &served] {
        std::fs::remove_dir_all(folder).expect("a removable folder");
    }
    for number in 1..=REPLAYS {
        let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace).current_dir("/"), LIMIT);
        let what = |ended: &Ended| (ended.code, ended.stdout.clone(), ended.stderr.clone());
        assert!(what(&replayed) == what(&recorded), "replay {number}: {replayed:?}\nrecorded: {recorded:?}");
        assert!(!here.exists(), "replay {number} made {}", here.display());
    }
    ClientRun { recorded, copy }
}

#[test(full)]
fn curl_shows_a_page_that_is_gone() {
    let page = text::text(300_000, 7);
    let client = check(&["-sS", "http://127.0.0.1:PORT/page"], &page, true, 0);
    assert!(client.recorded.stdout == page);
}

#[test(full)]
fn curl_finds_the_server_by_its_name() {
    // curl resolves names in a separate thread. The format makes it print its timings too.
    let write_out = "%{time_namelookup} %{time_total} %{local_port} %{size_download}\n";
    let client = check(&["-sS", "-4", "-w", write_out, "http://localhost:PORT/page"], b"a page\n", true, 0);
    assert!(client.recorded.text().starts_with("a page\n") && client.recorded.text().ends_with(" 7\n"));
}

#[test(full)]
fn curl_writes_a_file_once() {
    let page = text::text(300_000, 8);
    let arguments = ["-sS", "-o", "copy", "-w", "%{http_code} %{time_total}\n", "http://127.0.0.1:PORT/page"];
    let client = check(&arguments, &page, true, 0);
    assert!(client.copy == Some(page) && client.recorded.text().starts_with("200 "));
}

#[test(full)]
fn curl_is_refused() {
    /// curl's exit status when it cannot connect.
    const NOT_CONNECTED: i32 = 7;
    let client = check(&["-sS", "http://127.0.0.1:PORT/page"], b"", false, NOT_CONNECTED);
    assert!(client.recorded.stderr.contains("Failed to connect"), "{}", client.recorded.stderr);
}

#[test(full)]
fn curl_requests_a_missing_page() {
    /// curl's exit status under `--fail` for an HTTP status of 400 or more.
    const REFUSED: i32 = 22;
    let client = check(&["-sS", "--fail", "http://127.0.0.1:PORT/other"], b"", true, REFUSED);
    assert!(client.recorded.stderr.contains("404"), "{}", client.recorded.stderr);
}
