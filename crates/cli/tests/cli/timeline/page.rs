//! The page of `relive view` in headless Chromium.

use super::exports::rows;
use super::{at, built, expect_parts, json, record_hang, recorded};
use relive_testing::readers::browse;
use relive_testing::site::Site;
use serde_json::{Value, json};

/// What the browser saw on the page of `T`. The page must have loaded nothing else, and had no errors.
fn visit(site: &Site, options: &str) -> Value {
    let seen = json(site, &format!("relive view T {options} && FILTER=results.lock {}", browse("T.html")), 0);
    assert_eq!((&seen["errors"], &seen["requests"]), (&json!([]), &json!(["file"])));
    seen
}

fn has(seen: &Value, colour: &str) -> bool {
    seen.as_array().unwrap().contains(&colour.into())
}

/// The data that `T.html` holds for its script.
fn data_of_page(site: &Site) -> Value {
    let page = std::fs::read_to_string(site.path("T.html")).unwrap();
    let data = page.split_once("application/json\">").and_then(|it| it.1.split_once("</script>")).unwrap().0;
    serde_json::from_str(data).unwrap()
}

/// This one needs no browser.
#[test]
fn the_page_has_the_events_of_each_thread() {
    let site = recorded("known.c", "chain");
    site.run("relive view T").expect_code(0);
    let data = data_of_page(&site);
    assert_eq!(rows(&data, "tracks").filter(|track| rows(track, "events").count() > 0).count(), 3, "{data}");
}

#[test(full)]
fn the_page_zooms_filters_and_shows_source_lines_and_races() {
    let seen = visit(&recorded("pool.c", "24 race"), "");
    for theme in ["light", "dark"] {
        let colours = &seen[theme]["colours"];
        assert!(["running", "waiting", "call", "critical", "race"].iter().all(|it| has(colours, it)), "{seen}");
        assert!(!has(colours, "dimmed"));
    }
    assert_ne!(seen["light"]["background"], seen["dark"]["background"]);
    assert!(
        has(&seen["filtered"], "dimmed") && has(&seen["filtered"], "running") && !has(&seen["filtered"], "call"),
        "{seen}"
    );
    assert!(seen["zoomed"] != seen["range"] && seen["whole"] == seen["range"], "{seen}");
    assert_eq!(seen["closest"], "showing 20 ns");
    expect_parts(&seen["clicked"].to_string(), &[&at("pool.c", "adds a result"), "pthread_mutex_lock(&results.lock);"]);
    expect_parts(seen["details"].as_str().unwrap(), &["Data race", "race 1", "finished"]);
    expect_parts(seen["footer"].as_str().unwrap(), &["measured in a replay", "relive export T --format perfetto"]);
}

#[test(full)]
fn a_crash_is_marked_and_the_programs_text_stays_text() {
    let site = built("pool.c");
    let argument = "</script><img src=x><!--";
    site.run(&format!("relive record --level sync -o T ./guest 6 crash '{argument}'")).expect_code(134);
    let seen = visit(&site, "--no-races");
    assert_eq!((&seen["findings"], &seen["title"]), (&"Crash".into(), &format!("./guest 6 crash '{argument}'").into()));
    expect_parts(seen["details"].as_str().unwrap(), &["crashes with SIGABRT", &at("pool.c", "fails"), "assert("]);
    assert!(has(&seen["light"]["colours"], "alarm") && !has(&seen["tags"], "img"), "{seen}");
}

#[test(full)]
fn a_deadlock_is_marked() {
    let site = built("deadlocks.c");
    record_hang(&site, "--level sync -o T ./guest mutexes", 1, 0);
    let seen = json(&site, &format!("relive view T -o page.html && {}", browse("page.html")), 0);
    expect_parts(seen["findings"].as_str().unwrap(), &["Deadlock", "Partial: the recording ends early"]);
    expect_parts(seen["details"].as_str().unwrap(), &["thread 0.0 waits for mutex B", "pthread_mutex_lock(&B);"]);
    assert!(has(&seen["dark"]["colours"], "alarm") && seen["errors"] == json!([]), "{seen}");
}

#[test(long)]
fn a_long_run_is_summed_up_outside_a_window_of_single_events() {
    const NUMBERS_OF_EVENT: usize = 10;
    let site = recorded("pool.c", "50000 dense");
    let seen = visit(&site, "--no-races --from 0s");
    assert!(has(&seen["light"]["colours"], "running") && has(&seen["light"]["colours"], "critical"), "{seen}");
    assert!(rows(&seen, "clicked").any(|text| text.as_str().unwrap().contains("many events")), "{seen}");
    let data = data_of_page(&site);
    let shown: usize = rows(&data, "tracks").map(|track| rows(track, "events").count() / NUMBERS_OF_EVENT).sum();
    assert!(
        data["eventCount"].as_u64() > Some(350_000) && shown.abs_diff(200_000) < 20 && data["window"][0] == 0,
        "{shown}"
    );
}
