//! RPC at the library level. Files such as `slow_ms` change the timing between a recording and its replay.

use crate::site::{Recorder, expect_error, with_rust};
use relive_testing::site::{LIMIT, Site, expect_message};

const SERVE: &str = "./program serve server 127.0.0.1:5000";

/// A site whose `run.sh` starts a server, and a client for `case`.
fn with_client(case: &str) -> Site {
    let site = with_rust("lab").isolated();
    site.write("run.sh", &format!("{SERVE} &\n./program {case} client 127.0.0.1:5000\nwait $!\necho server $?"));
    site
}

fn three_clients() -> String {
    format!(
        "{SERVE} &\n(for name in a b c; do ./program notes $name 127.0.0.1:5000 & done; wait)\n./program stop last 127.0.0.1:5000\nwait"
    )
}

#[test(full)]
fn requests_are_admitted_in_the_recorded_order() {
    let site = with_rust("lab").isolated();
    site.write("run.sh", &three_clients());
    site.expect_varied_and_replayed("sh run.sh");
    let stats = site.json("relive stats --json T");
    assert_eq!(stats["requests"], 3 * 21 + 3);
    let dumped = site.run("relive dump T --thread server").text();
    assert!(dumped.contains(" admitted entry=lab.Lab handler=66 request=last/main/0/"), "{dumped}");
}

#[test(full)]
fn nested_and_concurrent_calls_replay() {
    let site = with_client("nested");
    let script = std::fs::read_to_string(site.path("run.sh")).unwrap().replacen(":5000", ":5000 127.0.0.1:5001", 1);
    site.write(
        "run.sh",
        &format!("./program serve back 127.0.0.1:5001 &\n{script}\n./program stop last 127.0.0.1:5001; wait"),
    );
    site.expect_varied_and_replayed("sh run.sh");
    assert!(!site.run("relive dump T").text().contains("unrecorded"));
}

#[test(full)]
fn streams_replay() {
    let site = with_client("streams");
    site.expect_varied_and_replayed("sh run.sh");
    let dumped = site.run("relive dump T").text();
    assert!(dumped.contains(" reply-cut ") && dumped.contains(" cancelled "), "{dumped}");
}

#[test]
fn a_limit_holds_and_tasks_without_a_history_are_reported() {
    let site = with_rust("limit");
    let expected = format!("at most 3\n{}", "this processor has no entry point at /absent/Call\n".repeat(2));
    assert_eq!(site.run("./program").expect_code(0).text(), expected);
    let recorded = site.record("./program").expect_code(0);
    assert_eq!(recorded.text(), expected);
    site.expect_replays(&recorded, 1);
    let dumped = site.run("relive dump T").text();
    assert!(dumped.matches("relive_rpc::nondet").count() == 2 && dumped.contains("several tasks share"), "{dumped}");
}

#[test]
fn waiting_requests_do_not_starve_the_admitted_one() {
    let site = with_client("large");
    assert!(site.run("sh run.sh").expect_code(0).text().ends_with("server 0\n"));
    let recorded = site.record("sh run.sh").expect_code(0);
    site.expect_replays(&recorded, 1);
}

#[test]
fn failed_tests_are_one_count() {
    let site = with_client("tests");
    site.write("slow_ms", "50");
    let recorded = site.record("sh run.sh").expect_code(0);
    let failures = recorded.text().split(' ').next().unwrap().to_owned();
    let dumped = site.run("relive dump T | grep tested").text();
    assert!(
        dumped.ends_with(&format!(" tested task=main/0 spawn=0 failures={failures}\n")) && dumped.lines().count() == 1,
        "{dumped}"
    );
    for slow_ms in ["0", "200"] {
        site.write("slow_ms", slow_ms);
        site.expect_replays(&recorded, 1);
    }
}

#[test]
fn an_expired_deadline_expires_again() {
    let site = with_client("deadlines");
    site.write("limit_ms", "400");
    site.write("slow_ms", "60000");
    let recorded = site.record("sh run.sh").expect_code(0);
    let text = recorded.text();
    assert!(text.contains("Timeout expired") && text.contains("Err(Elapsed)") && !text.contains("ended"), "{text}");
    // Now the handlers would end long before the limit.
    site.write("limit_ms", "60000");
    site.write("slow_ms", "50");
    site.expect_replays(&recorded, 2);
}

#[test]
fn a_met_deadline_is_met_again() {
    let site = with_client("deadlines");
    site.write("limit_ms", "60000");
    let recorded = site.record("sh run.sh").expect_code(0);
    assert!(recorded.text().contains("begun(true) halfway ended begun(false) halfway ended"), "{}", recorded.text());
    site.write("limit_ms", "1");
    site.write("slow_ms", "50");
    site.expect_replays(&recorded, 2);
}

#[test(full)]
fn retries_replay_whenever_the_server_starts() {
    let site = with_client("retries");
    site.write("start_ms", "300");
    let recorded = site.record("sh run.sh").expect_code(0);
    for start_ms in ["0", "900"] {
        site.write("start_ms", start_ms);
        site.expect_replays(&recorded, 1);
    }
}

#[test(full)]
fn a_handler_that_panics_or_ends_its_processor_does_so_again() {
    for (method, end, message) in
        [("Panic", "server 0\n", "in handler"), ("Exit", "server 3\n", ""), ("Abort", "server 134\n", "")]
    {
        let site = with_client(method);
        let recorded = site.record("sh run.sh").expect_code(0);
        assert!(recorded.text().ends_with(end) && recorded.text().contains("Err("), "{}", recorded.text());
        assert!(site.expect_replays(&recorded, 2).stderr.contains(message));
        if method == "Abort" {
            site.write("is_fixed", "1");
            site.run("relive replay T --idle-timeout 1s").expect_code(125);
        }
    }
}

#[test]
fn a_processor_that_is_killed_mid_stream_replays() {
    let site = with_rust("lab").isolated();
    let script =
        "./program killed client 127.0.0.1:5000 &\nuntil [ -e may_kill ]; do sleep 0.01; done\nkill -9 $server; wait";
    site.write("run.sh", &format!("rm -f may_kill\n{SERVE} & server=$!\n{script}"));
    let recorded = site.record("sh run.sh").expect_code(0);
    assert_eq!(recorded.text().matches("Err(").count(), 2, "{}", recorded.text());
    site.expect_replays(&recorded, 3);
}

#[test]
fn a_server_that_outlives_the_script_is_ended_by_the_replay() {
    let site = with_rust("lab").isolated();
    site.write("run.sh", &format!("{SERVE} & echo $! > pid\n./program notes client 127.0.0.1:5000"));
    let recorded = site.run("$RECORD T -- sh run.sh && kill $(cat pid)").expect_code(0);
    expect_message(&recorded, &["1 killed or still running"]);
    assert_eq!(site.run("relive replay T && ss -Hlt").expect_code(0).text(), "");
}

#[test]
fn a_request_without_the_layer_is_served_and_reported() {
    let site = with_rust("lab").isolated();
    let clients = ["plain none", "plain a/b", "stop last"].map(|words| format!("./program {words} 127.0.0.1:5000\n"));
    site.write("run.sh", &format!("{SERVE} &\n{}wait", clients.concat()));
    let recorded = site.record("sh run.sh").expect_code(0);
    let text = recorded.text();
    assert!(
        text.starts_with("Ok(\"1\")\n")
            && text.contains("InvalidArgument")
            && text.contains("relive-request is malformed"),
        "{text}"
    );
    expect_message(&recorded, &["unrecorded: 1 request"]);
    expect_message(&site.expect_replays(&recorded, 1), &["unrecorded: 1 request"]);
    assert!(site.run("relive dump T").text().contains(" unrecorded method=/lab.Lab/Note\n"));
}

#[test(full)]
fn a_divergence_names_the_entry_point_and_ends_all_processors() {
    let site = with_client("changed");
    site.record("sh run.sh").expect_code(0);
    let cases = [
        (
            "1",
            [
                "position 2: expected request client/main/0/",
                "for /lab.Lab/Note, received request client/main/0/",
                "/Other",
            ],
        ),
        (
            "2",
            [
                "position 3: expected request client/main/0/",
                "for /lab.Lab/Log, received request client/main/0.0/0",
                "/Note",
            ],
        ),
        ("3", ["position 3: expected request client/main/0/", "for /lab.Lab/Log", "received none"]),
    ];
    for (variant, parts) in cases {
        site.write("variant", variant);
        let replayed = site.run("relive replay T --idle-timeout 2s; status=$?; ss -Hlt; exit $status").expect_code(125);
        expect_message(&replayed, &[&["processor `server`: entry point `lab.Lab`"], &parts[..]].concat());
        assert!(!replayed.text().contains("LISTEN"), "{}", replayed.text());
    }
}

#[test(full)]
fn processors_need_distinct_names_and_must_all_replay() {
    let site = with_client("stop");
    expect_error(
        site.record(&format!("sh -c '{SERVE} & ./program stop server 127.0.0.1:5000'")),
        &["two processors are named `server`"],
    );
    site.record("sh run.sh").expect_code(0);
    for (script, missing) in [(SERVE, "client"), ("./program stop client 127.0.0.1:5000", "server"), ("true", "")] {
        site.write("run.sh", script);
        let replayed = site.run("relive replay T --idle-timeout 1s").expect_code(125);
        expect_message(&replayed, &[&format!("processor `{missing}"), "` is missing"]);
    }
}

#[test]
fn parts_on_two_hosts_form_one_trace() {
    let site = with_rust("lab").isolated();
    let on_two_hosts = |beta: &str, alpha: &str| {
        site.write("hosts.sh", &format!("nsenter --target $BETA --net --uts {beta} &\n{alpha} && wait $!"));
        site.run("\"$REPOSITORY\"/guests/mpi/two_hosts.sh sh hosts.sh").expect_code(0).text()
    };
    let server = "$RECORD on-beta --part back -- ./program serve server 10.0.0.2:5000";
    let recorded = on_two_hosts(server, "$RECORD on-alpha --part front -- ./program streams client 10.0.0.2:5000");
    expect_error(site.run("relive replay on-alpha"), &["processor `server` is missing", "copy the files"]);
    site.run("mkdir T && cp on-alpha/* on-beta/* T").expect_code(0);
    assert_eq!(on_two_hosts("relive replay T --part back", "relive replay T --part front"), recorded);
    let stats = site.json("relive stats --json T");
    let host = |name: &str| {
        stats["parts"].as_array().unwrap().iter().find(|part| part["name"] == name).unwrap()["host"].clone()
    };
    assert_eq!([host("front"), host("back")], ["alpha", "beta"]);
    expect_error(site.run("relive replay T --part side"), &["no part `side`", "`front`"]);
    expect_error(site.run("$RECORD T --part back -- true"), &["part `back`", "already has it"]);
    site.run(&format!(
        "$RECORD U --part again -- sh -c '{SERVE} & ./program stop other 127.0.0.1:5000; wait' && cp U/* T"
    ))
    .expect_code(0);
    expect_error(site.run("relive replay T"), &["two processors are named `server`", "`again`", "`back`"]);
}

#[test]
fn a_server_that_the_user_stops_is_stopped_in_its_replay() {
    let site = with_rust("lab").isolated();
    let client = "$RECORD T --part client -- ./program notes client 127.0.0.1:5000";
    site.start(&format!("$RECORD T --part server -- {SERVE} &\n{client} && kill $! && wait $!"))
        .wait(LIMIT)
        .expect_code(143);
    expect_message(&site.run("relive replay T").expect_code(0), &["the recording ends here: it was ended by SIGTERM"]);
}

#[test(full)]
fn random_graphs_keep_their_mapping_and_emissions() {
    let site = with_rust("graph").isolated();
    for seed in 1..=if relive_testing::long() { 40 } else { 5 } {
        site.write(
            "run.sh",
            &format!("rm -f history-*\nfor index in 0 1 2; do ./program {seed} $index & done\nwait; cat history-*"),
        );
        let recorded = site.record("sh run.sh").expect_code(0);
        assert!(
            recorded.text().contains("\nM ") && recorded.text().contains("\nE "),
            "seed {seed}: {}",
            recorded.text()
        );
        site.expect_replays(&recorded, 2);
    }
}

#[test(full)]
fn what_comes_before_a_recorded_expiry_is_kept_back() {
    let site = with_rust("polls").isolated();
    for (case, messages) in [("client", "102030"), ("handler", "102030"), ("call", "30")] {
        let recorded = site.run(&format!("rm -rf T slow_ms; printf 150 > gap_ms; $RECORD T ./program {case}"));
        assert_eq!(recorded.text().replace('.', "").trim(), messages, "{}", recorded.stderr);
        site.run("rm gap_ms; printf 100 > slow_ms").expect_code(0);
        site.expect_replays(&recorded, 1);
    }
}

#[test(full)]
fn a_result_that_cannot_be_kept_back_is_a_divergence() {
    let site = with_rust("polls").isolated();
    site.run("printf 300 > gap_ms; $RECORD T ./program unordered").expect_code(0);
    let replayed = site.run("rm gap_ms; printf 500 > slow_ms; relive replay T").expect_code(125);
    expect_message(&replayed, &["expired in the recording, but its future has a result already"]);
}

#[test(full)]
fn a_task_that_outlives_the_main_task_makes_its_recorded_calls() {
    let site = with_rust("polls").isolated();
    let cases = [
        // The call ends after the drop of the `Processor`, and would end after the process in the replay.
        ("printf 20 > gap_ms; printf 500 > linger_ms", "printf 100 > gap_ms; printf 0 > linger_ms"),
        // The task never comes to its call, but would in the replay.
        ("printf 60000 > slow_ms", "printf 0 > slow_ms; printf 100 > main_ms"),
    ];
    for (recording, replay) in cases {
        let recorded = site.run(&format!("rm -rf T *_ms; {recording}; $RECORD T ./program outlive")).expect_code(0);
        site.run(replay).expect_code(0);
        site.expect_replays(&recorded, 1);
    }
}
