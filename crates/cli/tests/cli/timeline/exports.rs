//! The exports and the critical path of threads and processes, the cache of the event log, and bad input.

use super::{at, built, expect_parts, json, recorded};
use relive_testing::readers::decode;
use relive_testing::site::{Site, expect_message};
use serde_json::{Value, json};

/// Exports `T` in all formats, and decodes them: CSV, Pajé, Perfetto.
pub(crate) fn decoded(site: &Site) -> [Value; 3] {
    ["csv", "paje", "perfetto"].map(|format| {
        let all = json(
            site,
            &format!("relive export T --format {format} -o T.{format} && {}", decode(&format!("T.{format}"))),
            0,
        );
        assert!(rows(&all, "arrows").all(|arrow| arrow[1].as_u64() < arrow[3].as_u64()), "an arrow points backwards");
        all
    })
}

pub(crate) fn rows<'a>(decoded: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    decoded[key].as_array().unwrap().iter()
}

fn arrows_between(decoded: &Value, from: &str, to: &str) -> usize {
    rows(decoded, "arrows").filter(|arrow| arrow[0] == from && arrow[2] == to).count()
}

#[test(full)]
fn all_formats_have_the_same_slices_and_arrows() {
    let [csv, paje, perfetto] = decoded(&recorded("known.c", "chain"));
    assert_eq!(csv["tracks"], json!(["thread 0", "thread 0.0", "thread 0.1"]));
    assert_eq!(csv, paje);
    assert_eq!(csv, perfetto);
    // Each of the 20 turns but the first gets the semaphore and the lock from the other thread.
    let arrows = [("thread 0.0", "thread 0.1", 20), ("thread 0.1", "thread 0.0", 18)];
    let lifetimes = ["thread 0.0", "thread 0.1"].into_iter().flat_map(|it| [("thread 0", it, 1), (it, "thread 0", 1)]);
    for (from, to, count) in arrows.into_iter().chain(lifetimes) {
        assert_eq!(arrows_between(&csv, from, to), count, "{from} to {to}");
    }
    for (track, name) in [("thread 0.1", "running"), ("thread 0.1", "wait: wait on turn[1]"), ("thread 0", "mmap")] {
        assert!(rows(&csv, "slices").any(|slice| slice[0] == track && slice[3] == name), "{name} in {csv}");
    }
}

#[test(full)]
fn pipes_children_and_sleeps_are_in_the_timeline() {
    let site = Site::new();
    site.run("relive record -o T sh -c '(sleep 0.25; echo word) | cat'").expect_code(0);
    let [csv, ..] = decoded(&site);
    // The subshell writes, the image of cat reads, and the shell waits for both.
    assert!(arrows_between(&csv, "thread 0.0", "thread 0.1.0") >= 1, "{csv}");
    assert_eq!(
        [arrows_between(&csv, "thread 0.0", "thread 0"), arrows_between(&csv, "thread 0.1.0", "thread 0")],
        [1, 1]
    );
    let path = json(&site, "relive critical-path --json T", 0);
    let sleep = rows(&path, "calls").find(|call| call["name"] == "clock_nanosleep").expect("the sleep is on the path");
    assert_eq!(sleep["time_ns"], 250_000_000);
}

#[test]
fn the_critical_path_names_the_lock_and_its_lines() {
    let site = recorded("known.c", "chain");
    let report = json(&site, "relive critical-path --json --steps 99 --scale hot=0 T", 0);
    let lines = format!("section() {} -> section() {}", at("known.c", "section begins"), at("known.c", "section ends"));
    let section = rows(&report, "lines").find(|it| it["share"].is_f64() && it["name"] == *lines).expect("the section");
    assert_eq!((&report["locks"][0]["name"], &report["locks"][0]["time_ns"]), (&"hot".into(), &section["time_ns"]));
    assert_eq!(
        rows(&report, "steps").map(|step| step["time_ns"].as_u64()).sum::<Option<u64>>(),
        report["length_ns"].as_u64()
    );
    assert!(report["prediction"]["length_ns"].as_u64() < report["length_ns"].as_u64(), "{report}");
    let text = site.run("relive critical-path --scale hot=0.5 T").expect_code(0).text();
    expect_parts(&text, &["hot", &lines, "With hot × 0.5, the same execution would take", "measured in a replay"]);
}

#[test(full)]
fn the_programs_text_stays_text() {
    let [csv, paje, perfetto] = decoded(&recorded("pool.c", "6 names"));
    let tracks = json!(["thread 0", "thread 0.0 (</script><b>)", "thread 0.1 (=1+1,\"x\")", "thread 0.2 (a\\nb # c)"]);
    assert_eq!((&csv["tracks"], &perfetto["tracks"]), (&tracks, &tracks));
    assert_eq!(paje["tracks"].to_string(), tracks.to_string().replace("\\\"", "'"));
}

#[test(full)]
fn the_log_is_kept_and_collected_again_if_it_is_damaged() {
    let site = recorded("pool.c", "6");
    let export = |before: &str, flags: &str| {
        let ended = site.run(&format!("{before} relive export T --format csv -o - {flags}")).expect_code(0);
        (ended.stderr.contains("replaying once"), ended.text())
    };
    let (has_replayed, first) = export("", "");
    assert_eq!((has_replayed, export("", "")), (true, (false, first)));
    assert!(
        export("", "--refresh").0 && export("rm T/timeline/0.log;", "").0 && export("echo x > T/timeline/0.log;", "").0
    );
    site.run("relive replay T && relive pack T -o packed.rlv && relive locks packed.rlv").expect_code(0);
}

#[test(full)]
fn a_replay_that_diverges_gives_a_partial_timeline() {
    let site = built("pool.c");
    site.run("echo 6 > jobs; relive record --order-only -o T sh -c './guest $(cat jobs)'; echo 3 > jobs")
        .expect_code(0);
    let exported = site.run("relive export --run-again T -o T.csv").expect_code(125);
    expect_message(&exported, &["the timeline is partial: the replay diverged"]);
    expect_parts(
        &std::fs::read_to_string(site.path("T.csv")).unwrap(),
        &["Partial: the replay diverged", "lock queue.lock"],
    );
    let report = json(&site, "relive locks --run-again --json T", 125);
    assert_eq!((&report["is_cut_short"], &report["blocked"]), (&json!(true), &json!([])));
    assert!(!site.path("T/timeline").exists());
}

#[test]
fn bad_arguments_name_their_cause_and_destroy_nothing() {
    let site = recorded("known.c", "phases");
    let cases = [
        ("critical-path T --scale hott=0.5", "no lock, entry point or call named `hott`; try "),
        ("critical-path T --scale hot", "write the object and the factor"),
        ("critical-path T --scale hot=-1", "the factor must be a number from 0"),
        ("critical-path T --scale-latency nan", "the factor must be a number from 0"),
        ("export T -o missing/out.csv", "the folder missing does not exist"),
        ("export T -o /dev/full", "No space left on device"),
        ("view T -o T", "it is a folder"),
        ("view nothing -o kept", "no such trace"),
    ];
    site.run("relive view --no-races T -o kept && cp kept earlier").expect_code(0);
    for (arguments, message) in cases {
        expect_parts(&site.run(&format!("relive {arguments}")).expect_code(125).stderr, &[message]);
    }
    site.run("cmp kept earlier").expect_code(0);
}
