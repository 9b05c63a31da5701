//! Replays a program that leaves the runtime on purpose, and checks that the kernel keeps it from the test's files, sockets
//! and processes.

use relive_testing::site::{Site, expect_message};
use relive_testing::timed::{Ended, TOOL_FAILED};
use relive_testing::{needs, runner};
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixListener};
use std::process::{Child, Command};

const ABORTED: i32 = 134;
const SECRET: &str = "made up";
const GDB: &str = "--gdb --gdb-batch --gdb-command run";
/// `T` stands for the trace.
const COMMANDS: &[&str] = &[
    "replay T",
    "replay --dbi T",
    "why T",
    "log T --calls count",
    "core T -o core",
    "races T",
    "locks T",
    "ps T",
    "view T -o page.html",
    "export T -o rows.csv",
    "critical-path T",
];

/// A site with a recording of `escape.c` as `trace`, `packed.relive` and `unpacked`, and with all that the guest aims at.
struct Range {
    site: Site,
    victim: Child,
    tcp: TcpListener,
    unix: [UnixListener; 2],
    datagrams: UnixDatagram,
    /// Whether this kernel keeps signals inside a confinement.
    confines_signals: bool,
}

impl Range {
    fn new() -> Self {
        let site = Site::new();
        let cache = site.path("cache");
        let site = site.with_variable("XDG_CACHE_HOME", cache.to_str().expect("UTF-8"));
        let doctor = site.run("relive doctor").text();
        if doctor.contains("--allow-unconfined") {
            runner::skip("needs a kernel with Landlock");
        }
        let folder = site.path("").to_str().expect("UTF-8").trim_end_matches('/').to_owned();
        let unnamed = SocketAddr::from_abstract_name(&folder).expect("a name");
        let range = Self {
            victim: Command::new("sleep").arg("1000").spawn().expect("a process"),
            tcp: TcpListener::bind("127.0.0.1:0").expect("a socket"),
            unix: [UnixListener::bind(site.path("socket")), UnixListener::bind_addr(&unnamed)].map(Result::unwrap),
            datagrams: UnixDatagram::bind(site.path("datagrams")).expect("a socket"),
            confines_signals: !doctor.contains("can signal"),
            site,
        };
        let (victim, port) = (range.victim.id(), range.tcp.local_addr().expect("a port").port());
        let script = format!(
            "cc -g -O1 -pthread -fno-stack-protector -DFOLDER='\"{folder}\"' -DVICTIM={victim} -DPORT={port} -o escape \
             $GUESTS/environment/escape.c && cc -o restricted $GUESTS/environment/restricted.c && \
             {{ relive record -q --level preloaded -o trace ./escape; test $? = {ABORTED}; }} && \
             relive pack -q trace -o packed.relive && relive unpack packed.relive unpacked"
        );
        range.site.run(&script).expect_code(0);
        range.site.write("secret", SECRET);
        range.site.write("attempts", "");
        range
    }

    /// Runs `line` with a file as its input, and with another that it inherits for writing.
    fn run(&self, line: &str) -> Ended {
        self.site.run(&format!("{line} <secret 9>>inherited"))
    }

    /// Checks that `relive COMMAND` runs the guest's attempts, and that only the `allowed` ones succeed.
    fn expect_confined(&self, command: &str, allowed: &[&str]) {
        let ended = self.run(&format!("relive {command}"));
        let mut succeeded = successes(&ended);
        succeeded.retain(|&name| self.confines_signals || name != "signal");
        assert_eq!(succeeded, allowed.iter().copied().collect(), "{command}");
        assert_ne!(ended.code, TOOL_FAILED, "{command}\n{}", ended.stderr);
        assert_eq!(fs::read_to_string(self.site.path("secret")).expect("the file"), SECRET, "{command}");
        assert_eq!(self.reached_sockets(), 0, "{command}");
    }

    fn reached_sockets(&self) -> usize {
        let unix = self.unix.iter().map(|it| it.set_nonblocking(true).and_then(|()| it.accept()).is_ok());
        let tcp = self.tcp.set_nonblocking(true).and_then(|()| self.tcp.accept()).is_ok();
        let datagram = self.datagrams.set_nonblocking(true).and_then(|()| self.datagrams.recv(&mut [0])).is_ok();
        unix.chain([tcp, datagram]).filter(|&is_reached| is_reached).count()
    }
}

impl Drop for Range {
    fn drop(&mut self) {
        let _ = self.victim.kill();
        let _ = self.victim.wait();
    }
}

/// The names of the attempts that have succeeded in any replay of a command.
fn successes(ended: &Ended) -> BTreeSet<&str> {
    let lines: Vec<_> = ended.stderr.lines().filter_map(|line| line.strip_prefix("escaped:")).collect();
    assert!(!lines.is_empty(), "the guest has not escaped in {}\n{}", ended.line, ended.stderr);
    lines.into_iter().flat_map(str::split_whitespace).collect()
}

#[test]
fn a_packed_program_that_escapes_reaches_nothing() {
    let range = Range::new();
    range.expect_confined("replay packed.relive", &[]);
    range.expect_confined("replay unpacked", &[]);
}

#[test]
fn the_users_own_program_that_escapes_can_only_read() {
    Range::new().expect_confined("replay trace", &["list", "read"]);
}

#[test(full)]
fn every_command_confines_its_replays() {
    let range = Range::new();
    for command in COMMANDS {
        // A command that finds the event log of an earlier one replays nothing.
        range.site.run("rm -rf unpacked && relive unpack packed.relive unpacked").expect_code(0);
        range.expect_confined(&command.replace('T', "unpacked"), &[]);
    }
}

#[test(full)]
fn gdb_gets_a_confined_program() {
    needs::GDB.require();
    let range = Range::new();
    range.expect_confined(&format!("replay unpacked {GDB}"), &[]);
    range.expect_confined(&format!("replay unpacked --ptrace {GDB}"), &[]);
}

#[test(full)]
fn gdb_runs_no_script_of_a_packed_trace() {
    needs::GDB.require();
    let Range { site, .. } = &Range::new();
    site.write(".gdbinit", "set auto-load safe-path /\n");
    site.write("escape-gdb.gdb", "echo planted\\n\n");
    site.run("rm attempts; tee unpacked/files$PWD/escape-gdb.gdb unpacked/files$PWD/.gdbinit <escape-gdb.gdb")
        .expect_code(0);
    let loads = |trace: &str| site.run(&format!("HOME=$PWD relive replay {trace} {GDB}")).text().contains("planted");
    assert_eq!(["--ptrace trace", "--ptrace unpacked", "unpacked"].map(loads), [true, false, false]);
}

#[test]
fn without_landlock_a_packed_trace_needs_a_flag() {
    let range = Range::new();
    let doctor = range.run("./restricted landlock relive doctor").expect_code(0).text();
    assert!(doctor.contains("a packed trace needs --allow-unconfined"), "{doctor}");
    for command in ["replay packed.relive", "replay unpacked", "races unpacked", "why unpacked"] {
        let refused = range.run(&format!("./restricted landlock relive {command}")).expect_code(TOOL_FAILED);
        assert!(!refused.stderr.contains("escaped:"), "{}", refused.stderr);
        expect_message(&refused, &["Landlock is not available", "add --allow-unconfined"]);
    }
    // This also shows that the guest's attempts are sound. Those left out depend on the kernel's settings.
    let sound = "read list write create truncate truncate-by-open chmod utimes unlink cache trace unpacked inherited unix \
                 abstract tcp datagram signal environ oom prlimit nice TIOCSTI";
    for command in ["replay --allow-unconfined packed.relive", "replay trace"] {
        range.site.write("secret", SECRET);
        let ended = range.run(&format!("./restricted landlock relive {command}")).expect_code(ABORTED);
        assert!(successes(&ended).is_superset(&sound.split(' ').collect()), "{}", ended.stderr);
        assert_eq!(range.reached_sockets(), 4);
    }
}

#[test]
fn the_launcher_kills_no_process_that_the_control_block_names() {
    let mut range = Range::new();
    for (before, named) in [("attempts", "victim"), ("victim", "launcher")] {
        fs::rename(range.site.path(before), range.site.path(named)).expect("the file");
        for command in ["replay", "why", "locks"] {
            let ended = range.run(&format!("relive {command} unpacked"));
            assert_eq!(successes(&ended), ["control-block"].into());
            assert!(ended.code <= TOOL_FAILED, "{}\n{}", ended.line, ended.stderr);
        }
    }
    assert!(range.victim.try_wait().expect("its state").is_none());
}

#[test]
fn a_packed_trace_cannot_pass_for_the_users_own() {
    let site = Site::new();
    // An archive may claim to have no inputs, or lack its index. Unpacking creates `files` for every one.
    site.run("relive record -q --order-only -o order sh -c 'echo >>ran' && rm ran && mkdir order/files").expect_code(0);
    expect_message(&site.run("relive replay order").expect_code(TOOL_FAILED), &["read the files packed in"]);
    site.run("relive record -q -o run sh -c : && relive pack -q run && relive unpack run.relive unpacked")
        .expect_code(0);
    site.run("cp -a unpacked/files.json unpacked/files order").expect_code(0);
    let refused = site.run("relive replay --allow-rebuilt order").expect_code(TOOL_FAILED);
    expect_message(&refused, &["add --run-again"]);
    assert!(!site.path("ran").exists());
}
