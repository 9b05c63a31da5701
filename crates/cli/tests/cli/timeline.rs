//! The commands that explain a run: `locks`, `critical-path`, `export` and `view`, and the deadlock report of `replay`
//! and `hunt`. The programs are in `guests/timeline`. RPC programs are tested in `library`.

mod deadlocks;
mod exports;
mod hangs;
mod jobs;
mod memory;
mod origins;
mod page;
mod random;
mod runtimes;
pub(crate) mod verdicts;

use relive_testing::site;
use relive_testing::site::{LIMIT, Site};
use relive_testing::timed;
use serde_json::Value;

/// A site in which `./guest` is built from this file of `guests/timeline`.
fn built(source: &str) -> Site {
    let (site, compiler) = (Site::new(), if source.contains(".cpp") { "c++" } else { "cc -O1" });
    site.run(&format!("{compiler} -w -g -pthread -o guest \"$GUESTS\"/timeline/{source}")).expect_code(0);
    site
}

/// Records a run of the guest that ends by itself into `T`.
fn recorded(source: &str, arguments: &str) -> Site {
    let site = built(source);
    site.run(&format!("relive record --level sync -o T ./guest {arguments}")).expect_code(0);
    site
}

fn json(site: &Site, line: &str, code: i32) -> Value {
    serde_json::from_slice(&site.run(line).expect_code(code).stdout).expect("JSON")
}

/// `file:line` of the guest's line with this comment.
fn at(source: &str, comment: &str) -> String {
    format!("{source}:{}", site::line_of(&format!("timeline/{source}"), &format!("// {comment}")))
}

/// How many threads of the process and its descendants are not asleep.
fn awake(pid: u32) -> usize {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let states = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("stat")).ok());
    states.filter(|stat| !stat.contains(") S ")).count() + timed::children(pid).into_iter().map(awake).sum::<usize>()
}

/// Runs `relive record` with these arguments until the program hangs, and then ends it as a timeout would. The program
/// hangs when it has printed that many dots, and only the `spinning` threads are awake.
fn record_hang(site: &Site, arguments: &str, dots: usize, spinning: usize) -> i32 {
    let (mut running, mut quiet_polls) = (site.start(&format!("exec relive record {arguments}")), 0);
    assert!(running.wait_until(LIMIT, |running| {
        let has_printed = String::from_utf8_lossy(&running.stdout_so_far()).matches('.').count() >= dots;
        quiet_polls = if has_printed && awake(running.pid()) <= spinning { quiet_polls + 1 } else { 0 };
        quiet_polls > 10
    }));
    site.run(&format!("kill -TERM {}", running.pid())).expect_code(0);
    let group = format!("-{}", running.pid());
    let code = running.wait(LIMIT).code;
    // A deadlocked child outlives the program, as it does natively.
    timed::kill(&group);
    code
}

/// Fails the test unless `text` contains the parts in this order.
#[track_caller]
fn expect_parts(text: &str, parts: &[&str]) {
    parts.iter().fold(text, |rest, part| rest.split_once(part).unwrap_or_else(|| panic!("no {part:?} in:\n{text}")).1);
}
