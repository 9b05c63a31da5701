//! Tests long runs: bounded memory and disk, `record --keep-last`, `save` and `trim`.

mod crashes;
mod gaps;
mod keep_last;
mod resources;
mod servers;
mod signals;
mod snapshots;
mod trees;

use relive_testing::needs;
use relive_testing::site::{LIMIT, Site, expect_message};
use relive_testing::timed::{Ended, Running};

/// A site with `guests/long/NAME.c` as `./NAME`.
fn built(name: &str) -> Site {
    let site = Site::new();
    site.run(&format!("cc -g -Wall -Werror -pthread -o {name} \"$GUESTS\"/long/{name}.c")).expect_code(0);
    site
}

/// The time of the oldest cut in the ring of the trace `t`.
fn ring_start(site: &Site) -> Option<u64> {
    let cuts: serde_json::Value = serde_json::from_slice(&std::fs::read(site.path("t/ring/cuts.json")).ok()?).ok()?;
    cuts[0]["time"].as_u64()
}

/// Waits until the ring has lost everything that has happened so far.
pub(crate) fn await_turnover(site: &Site, recorder: &mut Running) {
    for _ in 0..3 {
        let before = ring_start(site).or(Some(0));
        assert!(recorder.wait_until(LIMIT, |_| ring_start(site) > before));
    }
}

/// Starts to record `command` into `t`, and waits until its first output has left the ring.
fn start(site: &Site, command: &str) -> Running {
    let mut recorder = site.start(&format!("exec relive record --keep-last 100ms -o t -- {command}"));
    assert!(recorder.wait_until(LIMIT, |recorder| !recorder.stdout_so_far().is_empty()));
    await_turnover(site, &mut recorder);
    recorder
}

/// Waits until the program, or a recorder with `2>&1`, has printed `text`.
#[track_caller]
fn await_output(recorder: &mut Running, text: &str) {
    let output = |recorder: &Running| String::from_utf8_lossy(&recorder.stdout_so_far()).into_owned();
    assert!(recorder.wait_until(LIMIT, |recorder| output(recorder).contains(text)), "{text}: {}", output(recorder));
}

/// Lets `steps.c` end.
fn stop(site: &Site, recorder: Running) -> Ended {
    site.write("stop", "");
    recorder.wait(LIMIT)
}

/// Checks that `trace` replays the end of the recorded run, and only that.
#[track_caller]
fn expect_end(site: &Site, trace: &str, recorded: &Ended) {
    let replayed = expect_part(site, trace, recorded).expect_code(recorded.code);
    assert!(recorded.stdout.ends_with(&replayed.stdout), "{}", replayed.text());
}

/// Checks that `trace` replays a part of the recorded run, but not its start.
#[track_caller]
fn expect_part(site: &Site, trace: &str, recorded: &Ended) -> Ended {
    let replayed = site.run(&format!("relive replay {trace}"));
    expect_message(&replayed, &["the first snapshot is at"]);
    let is_part = recorded.text().find(&replayed.text()).is_some_and(|offset| offset > 0);
    assert!(is_part && !replayed.stderr.contains("diverge"), "{}{}", replayed.text(), replayed.stderr);
    replayed
}

/// Checks that `command` prints all `parts`, on either stream.
#[track_caller]
fn expect(site: &Site, command: &str, parts: &[&str]) -> Ended {
    let ended = site.run(command);
    let said = ended.text() + &ended.stderr;
    assert!(parts.iter().all(|part| said.contains(part)), "{command}: {parts:?}\n{said}");
    ended
}

/// The command that debugs `trace` with `commands`.
fn gdb(trace: &str, commands: &[&str]) -> String {
    needs::GDB.require();
    let options: Vec<_> = commands.iter().map(|command| format!("--gdb-command '{command}'")).collect();
    format!("relive replay {trace} --gdb --gdb-batch {}", options.join(" "))
}
