//! The timeline of RPC processors.

use crate::site::{Recorder, expect_error, with_rust};
use relive_testing::readers;
use serde_json::json;

#[test(full)]
fn each_request_and_reply_has_an_arrow() {
    let site = with_rust("queens");
    site.record("./program").expect_code(0);
    let csv = site.run("relive export T --format csv -o -").expect_code(0).text();
    let count = |kind: &str, name: &str| csv.lines().filter(|row| row.starts_with(kind) && row.contains(name)).count();
    // The workers report 92 solutions for 42 placements of two queens.
    assert_eq!([count("request,", "admit to master/report"), count("reply,", "result of /report/Call")], [92; 2]);
    assert_eq!([count("request,", "/solve,"), count("reply,", "result of /solve/Call")], [42; 2]);
    let decoded = site.json(&format!("relive export T -o T.pftrace && {}", readers::decode("T.pftrace")));
    assert!(decoded["arrows"].as_array().unwrap().iter().all(|arrow| arrow[1].as_u64() < arrow[3].as_u64()));
    let report = site.json("relive critical-path --json --scale solve=2 --scale-latency 2 T");
    assert!(report["prediction"]["length_ns"].as_u64() > report["length_ns"].as_u64(), "{report}");
    let seen = site.json(&format!("relive view T && {}", readers::browse("T.html")));
    assert_eq!(seen["errors"], json!([]));
    assert!(seen["objects"].as_array().unwrap().contains(&json!("master/report")), "{seen}");
    assert!(seen["clicked"].to_string().contains("master, "), "{seen}");
}

#[test]
fn shared_objects_have_no_timeline_at_this_level() {
    let site = with_rust("gauss");
    site.record("./program").expect_code(0);
    expect_error(site.run("relive view T"), &["only RPC processors have one", "without --level library"]);
}
