//! The socket of `--serve`, and clients that interrupt, leave or send nonsense.

use super::{SERIAL, SERVE, expect, recorded};
use relive_testing::sandbox::Sandbox;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// Runs the server while `client` uses its socket. Returns the server's exit status and messages.
fn with_client(sandbox: &Sandbox, client: impl FnOnce(UnixStream) + Send) -> (Option<i32>, String) {
    let (socket, ready) = (sandbox.path("socket"), sandbox.path("ready"));
    let status = std::thread::scope(|scope| {
        scope.spawn(move || {
            assert!((0..3000).any(|_| (std::thread::sleep(Duration::from_millis(20)), ready.exists()).1));
            client(UnixStream::connect(socket).unwrap());
        });
        sandbox
            .shell(&format!("{SERVE}\nstat -c %a socket > mode; cat /proc/$server/task/*/children > replay; touch ready; wait $server"))
            .status
    });
    let read = |name| std::fs::read_to_string(sandbox.path(name)).unwrap();
    assert_eq!(read("mode"), "700\n");
    let children = read("replay");
    assert!(!children.is_empty(), "the server has no child");
    let is_left = children.split_whitespace().any(|pid| std::path::Path::new("/proc").join(pid).exists());
    assert!(!is_left && !sandbox.path("socket").exists(), "the server has left something behind");
    (status, read("said"))
}

/// A trace whose program spins for ever after its last event.
fn endless() -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build("program", "int main(void) { for (;;) continue; }");
    sandbox.shell("$RELIVE record -q --chaos --timeout 300ms -o trace ./program");
    sandbox
}

#[test]
fn ctrl_c_halts_a_running_process() {
    let (status, said) = with_client(&endless(), |mut client| {
        let mut replies = BufReader::new(client.try_clone().unwrap()).split(b'#');
        let mut next_stop = || String::from_utf8(replies.next().unwrap().unwrap()).unwrap();
        client.write_all(b"$vCont;c#a8\x03").unwrap();
        let mut stop = next_stop();
        // Like gdb, go on after a new library.
        while stop.contains("library") {
            client.write_all(b"+$vCont;c#a8").unwrap();
            stop = next_stop();
        }
        assert!(stop.contains("+$T02"), "{stop}");
    });
    assert_eq!(status, Some(0), "{said}");
}

#[test]
fn a_client_that_leaves_ends_the_replay() {
    let (status, said) = with_client(&endless(), |mut client| {
        client.write_all(b"$vCont;c#a8").unwrap();
        client.read_exact(&mut [0]).unwrap();
    });
    assert_eq!(status, Some(0), "{said}");
}

#[test]
fn a_malformed_packet_is_an_error() {
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let (status, said) = with_client(&sandbox, |mut client| client.write_all(b"$g#00").unwrap());
    assert_eq!(status, Some(125), "{said}");
    expect(&said, &["relive: talk to gdb: ", "packet"]);
}

#[test(full)]
fn a_port_is_on_the_loopback_interface() {
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let serve = SERVE.replace("--serve socket", "--serve 0");
    let gdb = r#"gdb -batch -ex "$(grep -o 'target .*' said)" -ex 'break work' -ex continue"#;
    let run = sandbox.shell(&format!("{serve}\ncat said; {gdb} 2>&1; wait $server"));
    expect(&run.stdout, &["target extended-remote 127.0.0.1:", "hit Breakpoint 1, work ("]);
}

#[test]
fn what_cannot_be_served_is_refused() {
    let sandbox = recorded("debugger/locked.c", "$RELIVE record -q --order-only -o trace ./program; echo mine > taken");
    for (address, cause) in
        [("socket", "needs a trace with recorded inputs"), ("taken", "in use"), ("70000", "at most 65535")]
    {
        let run = sandbox.relive(["replay", "trace", "--serve", address]);
        assert_eq!(run.status, Some(125), "{run:?}");
        expect(&run.stderr, &[cause]);
    }
    assert_eq!(std::fs::read_to_string(sandbox.path("taken")).unwrap(), "mine\n");
}

#[test(full)]
fn a_port_refuses_another_user_unless_that_is_allowed() {
    relive_testing::needs::ROOT.require();
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let gdb = r#"gdb -batch -ex "$(grep -o 'target .*' said)" -ex 'monitor when' 2>&1 | grep -c 'thread 0, event'"#;
    let other_user = format!("setpriv --reuid 65534 {gdb}");
    for (flag, clients, answers) in
        [("", format!("{other_user}; {gdb}"), "0\n1\n"), ("--serve-any-user", other_user, "1\n")]
    {
        let serve = SERVE.replace("--serve socket", &format!("--serve 0 {flag}"));
        let run = sandbox.shell(&format!("rm -f said; {serve}\n{clients}; wait $server"));
        assert_eq!((run.status, &*run.stdout), (Some(0), answers), "{run:?}");
    }
}
