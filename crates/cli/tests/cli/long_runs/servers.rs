//! Keeps the end of servers that run under load and then crash. Under `RELIVE_LONG=1` they run for ten minutes.

use super::{built, expect, expect_end, gdb};
use relive_testing::site::{LIMIT, Site};
use relive_testing::{long, needs};
use std::time::Duration;

/// Leaves the packed trace in `pack`.
fn crash_under_load(build: &str, server: &str, per_second: u64, status: i32) -> Site {
    let run = Duration::from_secs(if long() { 600 } else { 40 });
    let site = built("load");
    site.run(build).expect_code(0);
    let recorder = site.start(&format!("ulimit -c 0; relive record --keep-last 10s -o t -- {server}"));
    site.start(&format!("./load / {} {per_second}", run.as_secs() * per_second)).wait(3 * run + LIMIT).expect_code(0);
    site.run("./load /retire 1 100; ./load / 500 100; ./load /crash 1 100");
    let recorded = recorder.wait(LIMIT).expect_code(status);
    site.run("relive pack t -o pack && rm -r t").expect_code(0);
    expect_end(&site, "pack", &recorded);
    site
}

#[test(long)]
fn a_threaded_c_server() {
    let site = crash_under_load("cc -g -pthread -o server \"$GUESTS\"/long/server.c", "./server", 1000, 139);
    expect(&site, "relive why pack", &["The guilty store"]);
    expect(&site, &gdb("pack", &["starti", "goto end", "watch counter", "reverse-continue"]), &["The guilty store"]);
}

#[test(long)]
fn a_go_server() {
    needs::program("go").require();
    let site = crash_under_load("go build -o server \"$GUESTS\"/long/server.go", "./server", 500, 2);
    expect(&site, "relive why pack", &["The guilty store"]);
}

#[test(long)]
fn a_jvm() {
    needs::program("javac").require();
    crash_under_load("javac -d . \"$GUESTS\"/long/Server.java", "java Server", 200, 134);
}
