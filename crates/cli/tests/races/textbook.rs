//! Textbook races with atomics and OpenMP, each with a twin that has none, and recordings that a race makes diverge. The
//! programs are in `guests/textbook`.

use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::Site;
use relive_trace::manifest::Level;
use relive_trace::recording::Recording;
use relive_trace::schedule::Entry;
use serde_json::Value;
use std::collections::BTreeSet;

fn built(compiler: &str, source: &str) -> Site {
    let site = Site::new();
    site.run(&format!("{compiler} -g -pthread -fopenmp \"$GUESTS\"/textbook/{source} -o p")).expect_code(0);
    site
}

/// Runs `relive races` with `arguments`, and expects races on exactly these variables. Returns the report.
#[track_caller]
fn expect(site: &Site, arguments: &str, variables: &[&str]) -> Value {
    let ended = site.run(&format!("relive races -q --json {arguments}"));
    let text = ended.text();
    // A live run has the program's output first.
    let report: Value = serde_json::from_str(&text[text.find('{').expect(&ended.stderr)..]).expect(&text);
    let name = |race: &Value| race["object"]["name"].as_str().unwrap_or("-").to_owned();
    let found: BTreeSet<String> = report["races"].as_array().unwrap().iter().map(name).collect();
    assert_eq!(Vec::from_iter(found), variables, "{arguments}: {report}");
    ended.expect_code(if variables.is_empty() { 0 } else { 66 });
    report
}

#[track_caller]
fn expect_twins(site: &Site, kind: &str, variables: &[&str]) {
    expect(site, &format!("--live -- ./p {kind} wrong"), variables);
    expect(site, &format!("--live -- ./p {kind} right"), &[]);
}

#[test]
fn a_plain_load_races_with_an_atomic_store_and_acquires_nothing() {
    let site = built("gcc -O1", "flags.c");
    expect_twins(&site, "load_after", &["answer", "ready"]);
    expect_twins(&site, "load_before", &["ready"]);
}

#[test(full)]
fn a_plain_load_races_at_the_atomics_level_too() {
    let site = built("gcc -O1", "flags.c");
    expect(&site, "--live --level atomics -- ./p load_before wrong", &["ready"]);
    expect(&site, "--live --level atomics -- ./p load_before right", &[]);
}

#[test(full)]
fn an_annotation_makes_a_plain_load_acquire() {
    let site = built("gcc -O1", "flags.c");
    site.write("rules", "atomic:^ready$\n");
    expect(&site, "--annotations rules --live -- ./p load_after wrong", &[]);
}

#[test(full)]
fn loads_without_debug_information_are_counted() {
    let site = built("gcc -O1 -s", "flags.c");
    let ended = site.run("relive races -q --live -- ./p load_after wrong");
    let text = ended.text().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("whose loads count as atomic"), "{text}");
}

#[test(full)]
fn a_store_replaces_the_releases_before_it() {
    expect_twins(&built("gcc -O1", "flags.c"), "replaced", &["reading[0]"]);
}

#[test(full)]
fn dup2_races_with_a_close_of_its_target_but_not_with_a_write() {
    expect_twins(&built("gcc -O1", "flags.c"), "dup2", &["-"]);
}

#[test(full)]
fn the_variable_of_a_reduction_must_not_be_read_before_a_barrier() {
    needs::program("gfortran").require();
    for level in ["-O2", "-O0"] {
        let site = built(&format!("gfortran {level}"), "reduction.f90");
        expect(&site, "--live -- ./p wrong", &["total"]);
        expect(&site, "--live -- ./p right", &[]);
    }
}

#[test(full)]
fn chunks_of_one_thread_race_unless_a_lock_orders_them() {
    let site = built("gcc -O1", "chunks.c");
    expect_twins(&site, "sections", &["stock"]);
    expect_twins(&site, "mutexes", &["stock"]);
    expect_twins(&site, "atomic", &["scratch"]);
}

#[test(full)]
fn data_that_a_thread_has_chosen_for_itself_is_no_race() {
    let site = built("gcc -O1", "chunks.c");
    expect(&site, "--live -- ./p claiming", &[]);
    let report = expect(&site, "--live -- ./p by_number", &[]);
    assert!(report["unobserved"].to_string().contains("chunks of an OpenMP loop"), "{report}");
}

#[test(full)]
fn a_thread_that_polls_under_a_lock_yields() {
    /// Whole slices would have a hundred times as many.
    const TICKS_MAX: u64 = 2_000_000;
    let site = built("gcc -O1", "polls.c");
    site.run("relive record -q -o T ./p").expect_code(0);
    let recording = Recording::open(&site.path("T")).unwrap();
    let ticks_of = |entry: Entry| if let Entry::Preempt(position, _) = entry { position.ticks } else { 0 };
    let ticks: u64 = recording.threads().map(|it| it.schedule().map(ticks_of).max().unwrap_or(0)).sum();
    assert!((1..TICKS_MAX).contains(&ticks), "{ticks}");
    expect(&site, "T", &[]);
}

#[test(full)]
fn a_divergence_leads_to_its_race() {
    let site = built("gcc -O1", "spins.c");
    site.run("relive record -q --level sync -o T ./p").expect_code(0);
    let replayed = site.run("relive replay T").expect_code(125).stderr;
    let advice = replayed.lines().find(|line| line.starts_with("relive: to "));
    assert!(advice.is_some_and(|line| line.contains(": relive races ")), "{replayed}");
    let report = expect(&site, "T", &["box"]);
    assert!(!report["diverged"].is_null(), "{report}");
}

#[test(full)]
fn a_live_analysis_needs_one_recording_of_threads_that_spin() {
    let site = Site::new();
    site.run("gcc -O1 -g1 -pthread \"$GUESTS\"/textbook/spins.c -o p").expect_code(0);
    let ended = site.run("relive races --json --live -- ./p").expect_code(66);
    assert_eq!(ended.stderr.matches("recorded to").count(), 1, "{}", ended.stderr);
    let text = ended.text();
    let report: Value = serde_json::from_str(&text[text.find('{').unwrap()..]).unwrap();
    assert!(report["diverged"].is_null() && report["complete"] == true, "{report}");
}

#[test(full)]
fn a_live_analysis_takes_a_job_and_finds_the_rank() {
    let site = Mpi::Mpich.site();
    site.run("$MPICC -g -O1 -fopenmp \"$GUESTS\"/textbook/ranks.c -o p").expect_code(0);
    expect(&site, "--live -- $MPIRUN -n 2 ./p", &["hits"]);
    expect(&site, "--rank 0", &[]);
    expect(&site, "--live -- $MPIRUN -n 2 ./p right", &[]);
    site.run("relive record -q --parallel -o T -- $MPIRUN -n 2 ./p").expect_code(0);
    assert_eq!(Recording::open(&site.path("T/rank-1")).unwrap().manifest.level, Level::Atomics);
    let ended = site.run("relive races T").expect_code(66);
    assert!(ended.stderr.contains("the report of rank 1"), "{}", ended.stderr);
}

#[test(full)]
fn the_first_load_of_a_reduction_is_part_of_it() {
    expect(&built("gcc -O2", "sums.c"), "--live -- ./p", &[]);
}
