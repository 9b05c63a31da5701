//! Tests `relive replay --search`, and the commands that use its solution.

use relive_testing::needs;
use relive_testing::runner::{Test, Tier};
use relive_testing::site::{Site, line_of};
use relive_testing::timed::Ended;
use relive_trace::recording::Recording;

fn built(guest: &str) -> Site {
    let site = Site::new();
    site.run(&format!("gcc -g -pthread -o p \"$GUESTS\"/{guest}.c")).expect_code(0);
    site
}

/// Records `command` to `t` until its replay diverges. Returns that recording.
fn diverging(site: &Site, command: &str) -> Ended {
    diverging_at("sync", site, command)
}

fn diverging_at(level: &str, site: &Site, command: &str) -> Ended {
    let record = |_| site.run(&format!("rm -rf t; relive record -q --level {level} -o t {command}"));
    (0..100).map(record).find(|_| site.run("relive replay -q t").code == 125).expect("a race changes some replay")
}

#[track_caller]
fn expect_same(site: &Site, command: &str, recorded: &Ended) -> String {
    let replayed = site.run(command);
    assert_eq!((replayed.code, replayed.text()), (recorded.code, recorded.text()), "{command}: {}", replayed.stderr);
    replayed.stderr
}

#[track_caller]
fn expect(said: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| said.contains(part)), "expected {parts:?} in:\n{said}");
}

fn gdb(site: &Site, flags: &str, commands: &[&str]) -> String {
    needs::GDB.require();
    let options: Vec<_> = commands.iter().map(|command| format!("--gdb-command '{command}'")).collect();
    site.run(&format!("relive replay t {flags} --gdb --gdb-batch {} 2>&1", options.join(" "))).text()
}

/// Checks that the solved trace `t` replays repeatedly, as a pack, and in both directions.
fn expect_usable(site: &Site, recorded: &Ended) {
    expect_same(site, "relive replay --repeat 2 t", recorded);
    expect_same(site, "rm -rf u; relive pack t -o k >&2 && relive unpack k u >&2 && rm k && relive replay u", recorded);
    let said = gdb(site, "", &["catch syscall exit_group", "run", "break main", "reverse-continue"]);
    expect(&said, &["Breakpoint 2, main"]);
    assert!(!said.contains("diverged"), "{said}");
}

#[test(full)]
fn a_divergence_advises_the_search_which_changes_no_recorded_file() {
    let site = built("search/stop_flag");
    let recorded = diverging(&site, "./p");
    let advice = site.run("sha1sum t/p0* t/manifest.json > sums; relive replay t").stderr;
    assert!(advice.find("--search").expect(&advice) < advice.find("--level serial").expect(&advice));
    assert!(advice.contains("relive hunt --why --"), "{advice}");
    let said = expect_same(&site, "relive replay --search t", &recorded);
    let [read, write] = ["!stop", "stop = 1"].map(|it| format!("stop_flag.c:{}", line_of("search/stop_flag.c", it)));
    expect(&said, &[&read, &write, "agrees with everything recorded", "may differ"]);
    assert_eq!(expect_same(&site, "sha1sum --quiet -c sums && relive replay t", &recorded), "");
}

#[test(full)]
fn all_commands_use_the_solution_of_a_crash() {
    let site = built("search/cleared_pointer");
    let recorded = (0..100).map(|_| diverging(&site, "./p")).find(|it| it.code == 139).expect("a crash");
    expect_same(&site, "relive replay --search t", &recorded);
    expect_usable(&site, &recorded);
    expect(&gdb(&site, "", &["run", "watch p", "reverse-continue", "reverse-continue"]), &["p = 0;"]);
    expect(&site.run("relive why t").expect_code(66).text(), &["stored NULL in p"]);
    let races = site.run("relive races t").expect_code(66).text();
    assert!(races.contains("p = 0;") && !races.contains("diverged") && !races.contains("whole run"), "{races}");
}

#[test(full)]
fn ten_changes_of_a_setting_are_found_in_a_child() {
    let site = built("search/setting");
    let recorded = diverging(&site, "sh -c './p | md5sum'");
    expect_same(&site, "relive replay --search t", &recorded);
    expect(&gdb(&site, "--process p", &["run"]), &["exited normally"]);
}

#[test(full)]
fn a_trace_of_the_atomics_level_is_solved() {
    let site = built("search/flag_among_atomics");
    let recorded = diverging_at("atomics", &site, "./p");
    expect(&expect_same(&site, "relive replay --search t", &recorded), &["relive: solved", "flag_among_atomics.c:"]);
    expect_same(&site, "relive replay t", &recorded);
}

#[test(full)]
fn call_sites_tell_two_paths_apart() {
    let site = built("search/two_paths");
    let recorded = diverging(&site, "./p");
    expect_same(&site, "relive replay --search t", &recorded);
}

#[test(full)]
fn the_program_gets_the_signals_that_the_search_blocks() {
    let site = built("search/stop_flag");
    let recorded =
        site.run("relive record --level sync sh -c 'trap \"echo caught\" TERM; kill $$; ./p'").expect_code(0);
    assert!(recorded.text().starts_with("caught"));
    expect_same(&site, "relive replay --search", &recorded);
}

#[test(full)]
fn a_search_does_not_wait_for_the_parent_of_the_process() {
    let site = built("search/stop_flag");
    let recorded = site.run("relive record --level sync sh -c './p; true'").expect_code(0);
    let said = expect_same(&site, "RELIVE_LOG=debug relive replay --search", &recorded);
    let mut requests = said.lines().filter(|line| line.contains("have outlived")).peekable();
    assert!(requests.peek().is_some() && requests.all(|line| line.contains("] 0 processes")), "{said}");
}

/// One test for each kind of race.
pub(crate) fn tests() -> impl Iterator<Item = Test> {
    let kinds = "stop_flag cleared_pointer print_once double_checked queue_length last_owner setting use_after_free";
    kinds
        .split(' ')
        .map(|kind| Test::new(format!("search::most_are_solved::{kind}"), Tier::Long, || most_are_solved(kind)))
}

fn most_are_solved(kind: &str) -> Result<(), String> {
    let site = built(&format!("search/{kind}"));
    let mut solved = 0;
    for _ in 0..20 {
        let recorded = diverging(&site, "./p");
        if site.run("relive replay --search t").stderr.contains("relive: solved") {
            expect_usable(&site, &recorded);
            solved += 1;
        }
    }
    if solved >= 18 { Ok(()) } else { Err(format!("{solved} of 20 recordings were solved")) }
}

#[test(full)]
fn a_partial_damaged_or_foreign_solution_is_not_used() {
    let site = built("search/stop_flag");
    diverging(&site, "./p");
    site.run("relive replay --search t && mv t other").expect_code(0);
    let recorded = diverging(&site, "./p");
    let stopped = site.run("relive replay --search --time 0s t").expect_code(125);
    expect(&stopped.stderr, &["is not solved", "verified 0 of", "to go on"]);
    for (change, message) in [
        ("true", "--search"),
        ("sed -i 's/\"is_complete\":false/\"is_complete\":true/' t/solution.json", "is damaged"),
        ("cp other/solution.json t", "belongs to another trace"),
        ("sed -i 's/\"version\":1/\"version\":99/' t/solution.json", "another version"),
        ("truncate -s 20 t/solution.json", "is damaged"),
    ] {
        let said = site.run(&format!("{change}; relive replay --verbose t")).stderr;
        expect(&said, &[message]);
        assert!(!said.contains("the scheduler chose"), "{change}: {said}");
    }
    expect_same(&site, "relive replay --search t", &recorded);
    site.run("relive replay --search --time 0s t").expect_code(125);
    expect(&expect_same(&site, "relive replay --verbose t", &recorded), &["the scheduler chose"]);
}

#[test(full)]
fn an_interrupted_search_keeps_its_progress() {
    let site = built("search/setting");
    // If the threads have hardly overlapped, the first attempt with a hold ends the search.
    let has_several_changes = |recorded: &Ended| {
        let number = |line: &str| line.strip_prefix("request ").unwrap().parse().unwrap();
        let requests: Vec<u32> = recorded.text().lines().map(number).collect();
        requests.chunk_by(|one, next| one + 1 == *next).count() >= 3
    };
    let recorded = (0..100).map(|_| diverging(&site, "./p")).find(has_several_changes).expect("threads that overlap");
    let script = "RELIVE_LOG=debug relive replay --search t 2> log &
        until grep -qs 'attempt with [1-9][0-9]* holds' log; do kill -0 $! || exit; sleep 0.01; done; kill $!; wait $!";
    site.run(script).expect_code(125);
    expect(
        &site.run("cat log t/solution.json").text(),
        &["the search was stopped", "setting.c", "\"is_complete\":false"],
    );
    expect_same(&site, "relive replay --search t", &recorded);
}

#[test(full)]
fn dense_races_get_the_advice_for_the_serial_level() {
    let site = built("search/dense");
    diverging(&site, "./p");
    let searched = site.run("relive replay --search t").expect_code(125);
    expect(&searched.stderr, &["too dense", "--level serial"]);
    assert_eq!(searched.text(), "");
}

#[test]
fn a_trace_that_no_search_helps_is_refused() {
    let site = built("search/queue_length");
    for (flags, why) in [("--order-only", "inputs were not recorded"), ("--level serial", "no threads ran in parallel")]
    {
        site.run(&format!("relive record {flags} ./p")).expect_code(0);
        expect(&site.run("relive replay --search").expect_code(125).stderr, &[why]);
    }
}

#[test]
fn a_wild_address_is_recorded_and_does_not_crash_the_detector() {
    let site = built("search/wild_pointer");
    site.run("relive record --level sync -o t ./p").expect_code(139);
    let state = Recording::open(&site.path("t")).unwrap().process(0).unwrap().crash_state;
    assert_eq!([state[3], state[16]], [0xFFFF_9000_0000_0040; 2], "rbx and the address");
    assert_eq!(site.run("relive races -q t").expect_code(0).text(), "no data races\n");
}
