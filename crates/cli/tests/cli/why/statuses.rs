//! Chains from floating-point traps, from flags, counters and error codes, and from failed system calls.

use super::{FOUND, built, expect_marked_links, links, record, why};
use relive_testing::long;
use relive_testing::site::Site;
use serde_json::{Value, json};

/// Records `case` of `statuses.c`, and expects its marked links in a first chain with this `end`.
fn expect_case(site: &Site, case: &str, end: &str) -> Value {
    record(site, &format!("./guest {case} >output 2>&1"));
    let answer = why(site, "T");
    expect_marked_links(&answer, "statuses.c", case);
    assert_eq!(answer["chains"][0]["end"], end, "{case}: {answer}");
    answer
}

/// Compilers count and select with branches, carries, conditional moves or masks.
fn variants() -> Vec<&'static str> {
    let mut all = vec!["-g -O2"];
    all.extend(is_x86_feature_detected!("avx2").then_some("-g -O3 -mavx2"));
    all.extend(long().then_some(["-g -O0", "-g -O1", "-g -Os"]).into_iter().flatten());
    all
}

#[test(full)]
fn a_status_leads_to_the_test_that_has_set_it() {
    for flags in variants() {
        let site = built("why/statuses.c", flags);
        for case in ["counter", "flag", "worker", "code", "result"] {
            let answer = expect_case(&site, case, "constant");
            assert_eq!(links(&answer).last().unwrap()["value"], "-3.5", "{case} {flags}");
        }
    }
}

#[test(full)]
fn a_trap_starts_at_its_operand() {
    let cases = [
        ("lane", "division"),
        ("handler", "division"),
        ("overflow", "overflow"),
        ("library", "division"),
        ("root", "invalid"),
        ("converted", "invalid"),
    ];
    for flags in variants() {
        let site = built("why/statuses.c", flags);
        for (case, trap) in cases {
            let failure = &expect_case(&site, case, "constant")["failure"];
            assert_eq!(json!([failure["kind"], failure["trap"]]), json!(["floating_point", trap]), "{case} {flags}");
        }
    }
}

#[test(full)]
fn a_failed_call_has_its_error_and_its_object() {
    let site = built("why/statuses.c", "-g -O2");
    let cases = [
        ("closed", "closed", json!(["epoll_ctl", "EBADF"]), "(\"/dev/null\")"),
        ("missing", "outside", json!(["openat", "ENOENT"]), "\"no such file\""),
    ];
    for (case, end, error, object) in cases {
        let answer = expect_case(&site, case, end);
        let call = &links(&answer).into_iter().find(|it| it["kind"] == "returned").unwrap()["call"];
        assert_eq!(json!([call["name"], call["errno"]]), error);
        assert!(call["object"].as_str().unwrap().ends_with(object), "{call}");
    }
}

#[test(full)]
fn an_index_gives_way_to_a_pointer_that_another_thread_has_just_changed() {
    for flags in ["-g -O1", "-g -O0"] {
        let site = built("why/statuses.c", flags);
        record(&site, "--level serial ./guest replaced");
        let answer = why(&site, "T");
        expect_marked_links(&answer, "statuses.c", "replaced");
        assert!(links(&answer).iter().any(|it| it["variable"] == "scratch" && it["races"] == true), "{answer}");
    }
}

#[test(full)]
fn the_start_of_a_loop_is_no_cause() {
    let site = built("why/statuses.c", "-g -O1");
    expect_case(&site, "endless", "unknown");
    assert!(site.run("relive why T").expect_code(FOUND).text().contains("The cause is unknown"));
}

#[test(full)]
fn copies_take_one_line_and_a_cut_chain_has_a_command() {
    let site = built("why/statuses.c", "-g -O2");
    expect_case(&site, "moved", "constant");
    let text = site.run("relive why T").expect_code(FOUND).text();
    assert!(text.contains("moved that value 40 times at pass_on()") && text.lines().count() < 16, "{text}");
    record(&site, "./guest far");
    let first = &why(&site, "T")["chains"][0];
    assert_eq!(first["end"], "limit");
    let rest = site.json(&format!("{} --json; true", first["command"].as_str().unwrap()));
    expect_marked_links(&rest, "statuses.c", "far");
}

#[test(full)]
fn frames_without_lines_are_shown() {
    let site = Site::new();
    site.write("runtime.c", "void enter(int *state) { *state = 1; }");
    site.write("pool.c", "void enter(int *); void lend(void) { enter(0); } void work(void) { lend(); }");
    site.write("main.c", "void work(void); int main(void) { work(); }");
    let build = "gcc -g -shared -fPIC -o runtime.so runtime.c && gcc -c pool.c && gcc -g -c main.c";
    site.run(&format!("{build} && gcc main.o pool.o \"$PWD\"/runtime.so")).expect_code(0);
    record(&site, "./a.out");
    let text = site.run("relive why T").expect_code(FOUND).text();
    assert!(text.contains("called from lend() a.out+") && text.contains("called from main() main.c:1"), "{text}");
    site.run("gcc -shared -fPIC -o runtime.so runtime.c").expect_code(0);
    record(&site, "./a.out");
    let text = site.run("relive why T").expect_code(FOUND).text();
    assert!(text.contains("in enter() runtime.so+") && text.contains("through work() a.out+"), "{text}");
}

#[test(full)]
fn a_failure_of_malloc_leads_to_the_damage() {
    let site = built("why/statuses.c", "-g -O1");
    expect_case(&site, "overrun", "overrun");
    expect_case(&site, "dangling", "freed");
}

#[test(full)]
fn a_wrong_formula_lies_on_the_chain_but_its_literal_is_no_cause() {
    expect_case(&built("why/statuses.c", "-g -O1"), "formula", "unknown");
}

#[test(full)]
fn a_block_that_was_freed_too_early_has_its_own_free_and_its_count() {
    let answer = expect_case(&built("why/statuses.c", "-g -O1"), "counted", "freed");
    assert_eq!(answer["chains"][1]["subject"], "count", "{answer}");
}
