//! The timeline of RPC processors and of shared objects.

use crate::site::{Recorder, with_rust};
use relive_testing::readers;
use serde_json::json;

#[test(full)]
fn each_request_and_reply_has_an_arrow() {
    let site = with_rust("queens");
    site.record("./program").expect_code(0);
    let csv = site.run("relive export --run-again T --format csv -o -").expect_code(0).text();
    let count = |kind: &str, name: &str| csv.lines().filter(|row| row.starts_with(kind) && row.contains(name)).count();
    // The workers report 92 solutions for 42 placements of two queens.
    assert_eq!([count("request,", "admit to master/report"), count("reply,", "result of /report/Call")], [92; 2]);
    assert_eq!([count("request,", "/solve,"), count("reply,", "result of /solve/Call")], [42; 2]);
    let decoded = site.json(&format!("relive export --run-again T -o T.pftrace && {}", readers::decode("T.pftrace")));
    assert!(decoded["arrows"].as_array().unwrap().iter().all(|arrow| arrow[1].as_u64() < arrow[3].as_u64()));
    let report = site.json("relive critical-path --run-again --json --scale solve=2 --scale-latency 2 T");
    assert!(report["prediction"]["length_ns"].as_u64() > report["length_ns"].as_u64(), "{report}");
    let seen = site.json(&format!("relive view --run-again T && {}", readers::browse("T.html")));
    assert_eq!(seen["errors"], json!([]));
    assert!(seen["objects"].as_array().unwrap().contains(&json!("master/report")), "{seen}");
    assert!(seen["clicked"].to_string().contains("master, "), "{seen}");
}

#[test]
fn shared_objects_have_a_history_graph() {
    let site = with_rust("gauss");
    site.record("./program").expect_code(0);
    let csv = site.run("relive export --run-again T --format csv -o -").expect_code(0).text();
    assert!(csv.contains("read-lock") && csv.contains("gauss.rs"), "{csv}");
    assert!(site.json("relive critical-path --run-again --json T")["length_ns"].as_u64() > Some(0));
    site.run("relive locks --run-again T && relive view --run-again T && grep -q 'thread 0.1' T.html").expect_code(0);
}

#[test(full)]
fn a_deadlock_of_shared_objects_is_explained() {
    let site = with_rust("");
    site.run("cc -g -pthread -I \"$REPOSITORY\"/crates/sync/include -o inversion \"$GUESTS\"/library/inversion.c")
        .expect_code(0);
    let place =
        format!("take() inversion.c:{}", relive_testing::site::line_of("library/inversion.c", "the inner entry"));
    for how in ["threads", "fork"] {
        site.run(&format!(
            "rm -rf T first second; $RECORD T -- ./inversion {how} >/dev/null 2>&1 & \
until [ -e first -a -e second ]; do sleep 0.05; done; \
child=$(pgrep -P $!); kill $(pgrep -P $child) $child; wait"
        ));
        let report = site.run("relive locks --run-again T").expect_code(66).text();
        assert!(report.contains("cycle") && report.matches(&place).count() >= 2, "{report}");
    }
}
