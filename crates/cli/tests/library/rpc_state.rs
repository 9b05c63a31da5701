//! RPC with shared state: the checksums of messages, the recorded mutex, and deadlocks.

use crate::site::{Recorder, with_rust};
use relive_testing::site::{Site, expect_message};

const TALK: &str = "./program talk a > a & a=$!; ./program talk b > b; wait $a; cat a b";

/// A site whose `run.sh` runs `clients` against a server with `layer`.
fn with_board(layer: &str, clients: &str) -> Site {
    let site = with_rust("board").isolated();
    let server = format!("./program serve {layer} & server=$!; echo $server > server.pid");
    site.write(
        "run.sh",
        &format!("rm -f listens; {server}\nuntil [ -e listens ]; do sleep 0.01; done\n{clients}\nkill $server"),
    );
    site
}

/// Expects a divergence once `setting` has changed.
fn expect_other_data(site: &Site, setting: &str, place: &str) {
    site.write(setting, "1");
    expect_message(
        &site.run("relive replay T").expect_code(125),
        &[place, "other data than recorded", "--allow-other-data"],
    );
    site.write(setting, "0");
}

#[test]
fn other_data_diverges_but_the_order_of_a_map_does_not() {
    let site = with_board("one", "./program Maps a; ./program Refuse b");
    let recorded = site.record("sh run.sh").expect_code(0);
    assert_eq!(recorded.text(), "12 answers\n[7, 0] [\"soon\", \"later\"]\n");
    expect_message(&site.expect_replays(&recorded, 1), &["/board.Board/Maps has its entries in another order"]);
    expect_other_data(&site, "asked", "processor `server`: request a/main/0/0 for /board.Board/Maps");
    expect_other_data(&site, "answered", "processor `server`: the reply to request a/main/0/0 for /board.Board/Maps");
    expect_other_data(&site, "detail", "the reply to request b/main/0/0 for /board.Board/Refuse");
    site.write("answered", "80");
    // This reply has the same short checksum as the recorded one.
    expect_message(&site.run("relive replay T").expect_code(125), &["a reply for /board.Board/Maps has other data"]);
    site.run("relive locks --run-again T").expect_code(125);
    site.run("relive locks --run-again T --allow-other-data").expect_code(0);
    assert_eq!(site.run("relive replay T --allow-other-data").expect_code(0).text(), recorded.text());
}

#[test]
fn a_stream_that_never_ends_is_checked() {
    let site = with_board("one", "./program open a");
    let recorded = site.record("sh run.sh").expect_code(0);
    site.expect_replays(&recorded, 1);
    expect_other_data(&site, "said", "`server`: request a/main/0/0 for /board.Board/Chat");
    expect_other_data(&site, "counted", "the reply to request a/main/0/0 for /board.Board/Chat");
}

#[test]
fn a_server_without_the_layer_has_its_replies_checked_and_its_status_kept() {
    let site = with_board("none", "./program Maps a; ./program Refuse b");
    let recorded = site.record("sh run.sh").expect_code(0);
    assert_eq!(recorded.text(), "12 answers\n[7, 0] [\"soon\", \"later\"]\n");
    site.write("detail", "1");
    site.expect_replays(&recorded, 1);
    expect_other_data(&site, "answered", "processor `a`: the reply to request a/main/0/0 for /board.Board/Maps");
}

#[test]
fn a_mutex_orders_streams_and_calls() {
    let site = with_board("unlimited", TALK);
    let recorded = site.record("sh run.sh").expect_code(0);
    let mut counts: Vec<u32> =
        recorded.text().lines().map(|line| line.split(' ').next().unwrap().parse().unwrap()).collect();
    counts.sort_unstable();
    assert_eq!(counts, (0..48).collect::<Vec<_>>());
    site.expect_replays(&recorded, 2);
    assert!(site.run("relive locks --run-again T").expect_code(0).text().contains("No deadlock"));
}

#[test]
fn a_mutex_replays_under_join_and_timeout() {
    let site = with_rust("board");
    let recorded = site.record("./program contend a").expect_code(0);
    site.expect_replays(&recorded, 2);
}

#[test]
fn state_that_a_stream_shares_without_an_order_never_differs_silently() {
    let site = with_board("split", TALK);
    site.write("is_foreign", "1");
    let recorded = site.record("sh run.sh").expect_code(0);
    expect_message(&recorded, &["unrecorded: 1 "]);
    let replayed = site.run("relive replay T");
    if replayed.code != 0 || replayed.text() != recorded.text() {
        expect_message(&replayed.expect_code(125), &["other data than recorded"]);
    }
}

/// Records a client that hangs, runs `end`, and returns the report of `relive locks`, which must exit with `code`.
fn locks_after(case: &str, end: &str, code: i32) -> String {
    let site = with_board("one", &format!("./program {case} a & echo $! > client.pid; wait"));
    let record = "$RECORD T -- sh run.sh & until [ -e hangs ] && [ -s client.pid ]; do sleep 0.01; done";
    site.run(&format!("{record}; {end} kill $!; wait $!; kill $(cat *.pid); true")).expect_code(0);
    site.run("relive locks --run-again T").expect_code(code).text()
}

#[test]
fn a_call_behind_the_callers_own_stream_is_a_deadlock() {
    let client_first = "kill $(cat client.pid); until relive dump T | grep -q 'cancelled\\|-cut'; do sleep 0.01; done;";
    for end in ["", client_first] {
        let report = locks_after("nested", end, 66);
        for part in [
            "a, main task waits with request a/main/0/1 for /board.Board/Post at entry point server/board.Board, which is",
            "serves the stream of request a/main/0/0 for /board.Board/Chat",
        ] {
            assert!(report.contains(part), "{report}");
        }
    }
}

#[test]
fn a_call_with_a_time_limit_is_no_deadlock() {
    assert!(locks_after("timed", "", 0).contains("No deadlock"));
}

#[test]
fn a_handler_that_waits_for_itself_is_a_deadlock() {
    for (method, wait) in [("Recurse", "server/board.Board -> server, board.Board"), ("Relock", "server/board.rs:")] {
        let report = locks_after(method, "", 66);
        assert!(report.contains(&format!("cycle: server, board.Board -> {wait}")), "{report}");
        assert!(report.contains("a, main task waits for the reply to request a/main/0/0"), "{report}");
    }
}
