//! Chains that go through arithmetic, past the compiler's own tests, into a parent process, and through Go's runtime.

use super::{FOUND, built, expect_marked_links, links, record, why};
use relive_testing::mpi::Mpi;
use relive_testing::site::{Site, line_of};
use relive_testing::{long, needs};
use serde_json::{Value, json};

/// Records `command`, and expects one chain with the marked links of `case` and this `end`.
fn expect_chain(site: &Site, command: &str, source: &str, (case, end): (&str, &str)) -> Value {
    record(site, &format!("{command} {case} >output 2>&1"));
    let answer = why(site, "T");
    expect_marked_links(&answer, source, case);
    let ends: Value = answer["chains"].as_array().unwrap().iter().map(|it| it["end"].clone()).collect();
    assert_eq!(ends, json!([end]), "{case}: {answer}");
    answer
}

fn check_numbers(flags: &str, cases: &[&str]) {
    let site = built("why/numbers.c", flags);
    for case in cases {
        let count = links(&expect_chain(&site, "./guest", "numbers.c", (case, "constant"))).len();
        assert!(count < 100, "{case} {flags}: {count} links");
    }
}

#[test(full)]
fn a_number_is_followed_through_arithmetic_and_long_loops() {
    let cases = ["sum", "spreading", "library", "minimum", "integers", "diffusing", "lanes"];
    check_numbers("-g -O2", if long() { &cases } else { &cases[..5] });
    if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("fma") {
        check_numbers("-g -O3 -mavx2 -mfma", if long() { &cases } else { &cases[5..] });
    }
    if long() {
        check_numbers("-g -O0", &cases);
    }
}

#[test(full)]
fn a_huge_coefficient_and_bad_indices_lead_to_their_stores() {
    check_numbers("-g -O2", &["coefficient", "offset", "stray"]);
}

#[test(full)]
fn memory_beyond_the_declared_type_is_named_by_its_store() {
    let site = Site::new();
    let types = "struct head { struct head *next; long kind; }; struct leaf { struct head head; int *value; };";
    let clear = "__attribute__((noipa)) void clear(struct leaf *leaf) { leaf->value = 0; }";
    let get = "__attribute__((noipa)) int get(struct head *head) { return *((struct leaf *)head)->value; }";
    let main = "int main(void) { struct leaf *leaf = __builtin_malloc(24); clear(leaf); return get(&leaf->head); }";
    site.write("cast.c", &[types, clear, get, main].join("\n"));
    site.run("gcc -g -O2 cast.c").expect_code(0);
    record(&site, "./a.out");
    let answer = why(&site, "T");
    assert_eq!(links(&answer)[0]["variable"], "leaf.value", "{answer}");
}

#[test(full)]
fn memory_whose_type_depends_on_the_path_is_named_by_its_store() {
    let site = built("why/either.c", "-g -O2");
    for (side, member) in [("left", "left.first"), ("right", "right.second")] {
        record(&site, &format!("./guest {side}"));
        let answer = why(&site, "T");
        assert_eq!(links(&answer)[0]["variable"], member, "{answer}");
    }
}

#[test(full)]
fn where_nothing_stands_out_each_operand_has_a_command() {
    let site = built("why/numbers.c", "-g -O2");
    expect_chain(&site, "./guest", "numbers.c", ("gradual", "accumulated"));
    expect_chain(&site, "./guest", "numbers.c", ("even", "computed"));
    let text = site.run("relive why T").expect_code(FOUND).text();
    for (value, case) in [("60.0", "first"), ("70.0", "second")] {
        let line = text.lines().find_map(|line| line.split_once(&format!("To follow {value}: relive why ")));
        let answer = why(&site, line.expect(&text).1);
        assert_eq!(links(&answer)[0]["value"], value);
        expect_marked_links(&answer, "numbers.c", case);
    }
    for register in ["%rip", "%rax+7:4", "%xmm0:0"] {
        site.run(&format!("relive why --value {register} T")).expect_code(125);
    }
}

#[test(full)]
fn only_the_test_that_decided_is_followed() {
    let site = built("why/decisions.c", "-g -O2 -fstack-protector-strong -U_FORTIFY_SOURCE");
    for case in ["canary", "flag", "negative"] {
        expect_chain(&site, "./guest", "decisions.c", (case, "constant"));
    }
    for case in ["smashed", "both"] {
        record(&site, &format!("./guest {case}"));
        expect_marked_links(&why(&site, "T"), "decisions.c", case);
    }
}

#[test(full)]
fn a_store_in_the_failing_line_has_its_caller() {
    let site = built("why/decisions.c", "-g");
    record(&site, "./guest twice");
    let text = site.run("relive why T").expect_code(FOUND).text();
    let caller = format!("called from twice() decisions.c:{}", line_of("why/decisions.c", "release(0)"));
    assert!(text.contains(&caller), "{text}");
}

#[test(full)]
fn a_chain_goes_on_in_the_parent() {
    let site = built("why/decisions.c", "-g -O2");
    for case in ["inherited", "kept"] {
        let answer = expect_chain(&site, "./guest", "decisions.c", (case, "constant"));
        assert_eq!(links(&answer).last().unwrap()["process"], 0);
    }
    expect_chain(&site, "./guest", "decisions.c", ("shared", "shared"));
}

#[test(full)]
fn a_failure_in_go_leads_to_the_users_code() {
    needs::program("go").require();
    let site = Site::new();
    let build = crate::languages::GO_BUILD.replace("go build", "go test -vet=off -c");
    site.run(&format!("{build} -o guest \"$GUESTS\"/why/*.go")).expect_code(0);
    let cases = ["Send", "Zero", "Small", "Large", "True", "Error", "Close", "Select"];
    for case in &cases[..if long() { cases.len() } else { 3 }] {
        let answer = expect_chain(&site, "./guest -test.run", "panics_test.go", (case, "constant"));
        assert!(answer["failure"]["place"]["function"].as_str().unwrap().contains(case), "{answer}");
        assert_eq!(links(&answer).last().unwrap()["kind"], "stored", "{answer}");
    }
    for case in ["Group", "Timer"] {
        record(&site, &format!("./guest -test.run {case} >output 2>&1"));
        expect_marked_links(&why(&site, "T"), "panics_test.go", case);
    }
}

#[test(full)]
fn a_number_is_followed_through_arithmetic_in_each_rank() {
    let site = Mpi::Mpich.site_with("why/halo.c");
    site.run("relive record --messages -o T -- $MPIRUN -n 2 ./guest").expect_code(3);
    let answer = why(&site, "T");
    expect_marked_links(&answer, "halo.c", "halo");
    let sent = links(&answer).into_iter().find(|it| it["kind"] == "sent").unwrap();
    assert_eq!(json!([sent["rank"], sent["value"]]), json!([1, "-4.5e30"]));
    let computed = links(&answer).into_iter().rfind(|it| it["kind"] == "computed").unwrap();
    let command = computed["computation"]["operands"][1]["command"].as_str().unwrap();
    let other = site.json(&format!("{command} --json; true"));
    assert_eq!(
        json!([links(&other)[0]["value"], other["at"]["place"]["line"]]),
        json!(["2.0", line_of("why/halo.c", "/=")])
    );
}
