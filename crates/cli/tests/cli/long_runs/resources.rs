//! Tests that the code cache, the memory and the disk suffice for a long run.

use super::{await_output, built, expect, stop};
use relive_testing::needs;
use relive_testing::site::{LIMIT, Site, messages};
use relive_testing::timed::{self, Running, TOOL_FAILED};

fn expect_whole_run(site: &Site, words: &str, output: &str) {
    for command in [&format!("rm -rf t; relive record -q -o t {words}"), "relive replay t"] {
        let ended = site.run(command).expect_code(0);
        assert_eq!((&*ended.text(), messages(&ended)), (output, vec![]), "{words}");
    }
}

#[test(full)]
fn a_process_with_threads_reclaims_its_code_cache() {
    let site = built("much_code");
    let levels = if relive_testing::long() { &["serial", "syscall", "atomics"][..] } else { &["serial"] };
    for level in levels {
        expect_whole_run(&site, &format!("--level {level} ./much_code"), "300\n");
    }
}

#[test(long)]
fn node_compiles_forty_thousand_patterns() {
    needs::program("node").require();
    expect_whole_run(&Site::new(), "node \"$GUESTS\"/long/many_patterns.cjs", "120000\n");
}

#[test]
fn all_threads_go_on_when_the_translator_ends_the_recording() {
    let site = built("untranslatable");
    for level in ["serial", "syscall"] {
        let command = format!("relive record --level {level} -o {level} ./untranslatable");
        expect(&site, &command, &["4000\n", "the program goes on"]).expect_code(0);
    }
}

#[test(full)]
fn an_ended_process_gives_back_its_disk_space() {
    let site = Site::new();
    site.write("script", "for i in $(seq 60); do /bin/true; done; echo ready; : < $1");
    let kib = |trace| site.run(&format!("du -sk {trace} | cut -f1")).text().trim().parse::<u64>().unwrap();
    site.run("mkfifo end && relive record -o ended sh script /dev/null").expect_code(0);
    let after = kib("ended");
    let mut recorder = site.start("exec relive record -o running sh script end");
    await_output(&mut recorder, "ready");
    // No process waits for the thread that frees the space.
    let is_small = recorder.wait_until(LIMIT, |_| kib("running") < after + (15 << 10));
    assert!(is_small, "{} KiB, and {after} in a complete trace", kib("running"));
    site.write("end", "");
    recorder.wait(LIMIT).expect_code(0);
}

#[test(full)]
fn a_trace_is_compressed_and_read_in_less_memory_than_its_size() {
    let site = Site::new();
    site.run("relive record -o t -- dd if=/dev/zero of=/dev/null bs=400 count=250000").expect_code(0);
    assert!(site.run("du -sm t | cut -f1").text().trim().parse::<u64>().unwrap() < 25);
    expect(&site, "ulimit -d 70000; relive replay t", &["250000+0 records out"]).expect_code(0);
    site.run("ulimit -d 70000; relive stats t").expect_code(0);
    site.run("printf changed | dd of=t/p00000.trace.zst bs=1 seek=5000 conv=notrunc").expect_code(0);
    expect(&site, "relive replay t", &["p00000.trace"]).expect_code(TOOL_FAILED);
}

/// The replay waits for its reader until the terminal has shown the line. That wait is no divergence.
#[test(full)]
fn a_long_replay_shows_its_progress_on_a_terminal() {
    needs::program("script").require();
    let site = Site::new();
    let recorded = site.run("relive record -o t seq 100000").expect_code(0);
    site.write(
        "slow",
        "relive replay t | { until grep -q 'replaying, .* % after [3-9]' screen; do sleep 0.1; done; cat >out; }",
    );
    site.run("TERM=xterm script -qfc 'sh slow' screen").expect_code(0);
    assert_eq!(site.run("cat out").stdout, recorded.stdout);
}

/// What is measured of a process: its name, the command, and by how much it may vary.
const USAGE: [(&str, &str, u64); 5] = [
    ("mappings", "wc -l <maps", 8),
    ("descriptors", "ls fd | wc -l", 4),
    ("KiB of address space", "grep VmSize status | tr -dc 0-9", 200 << 10),
    ("KiB of memory", "grep RssAnon status | tr -dc 0-9", 512),
    ("KiB of disk", "du -sk cwd/t 2>/dev/null | cut -f1", 8 << 10),
];

/// The [`USAGE`] of the recorder and of its only process, once that has taken so many `snapshots`.
fn usage_after(site: &Site, recorder: &mut Running, snapshots: u64) -> Vec<u64> {
    let taken = || {
        let cuts: serde_json::Value =
            serde_json::from_slice(&std::fs::read(site.path("t/ring/cuts.json")).ok()?).ok()?;
        cuts[0]["first_segment"].as_u64()
    };
    assert!(recorder.wait_until(3 * LIMIT, |_| taken() > Some(snapshots)));
    let measure = |pid| {
        USAGE.map(|(_, command, _)| {
            site.run(&format!("cd /proc/{pid}; {command}")).text().trim().parse::<u64>().unwrap()
        })
    };
    [recorder.pid(), timed::children(recorder.pid())[0]].map(measure).concat()
}

#[test(full)]
fn many_snapshots_leave_nothing_behind() {
    let site = built("steps");
    let mut recorder = site.start("exec relive record --keep-last 2ms -o t ./steps exit");
    let before = usage_after(&site, &mut recorder, 20);
    let after = usage_after(&site, &mut recorder, if relive_testing::long() { 2020 } else { 220 });
    stop(&site, recorder).expect_code(3);
    for ((before, after), (name, _, margin)) in before.into_iter().zip(after).zip(USAGE.iter().cycle()) {
        assert!(after <= before + margin, "{before} {name}, and then {after}");
    }
    site.run("relive replay t").expect_code(3);
}
