//! `relive why`. The guests in `guests/why` mark the lines that a chain must have. `timeline/hangs.rs` tests hangs.

mod causes;
mod statuses;

use relive_testing::site::{Site, expect_message};
use relive_testing::{REPOSITORY, long, needs};
use serde_json::{Value, json};

const FOUND: i32 = 66;

/// A site in which `./guest` is built from this file of `guests`.
fn built(source: &str, flags: &str) -> Site {
    let site = Site::new();
    let compiler = if source.contains(".cpp") { "g++" } else { "gcc" };
    site.run(&format!("{compiler} -w -pthread {flags} -o guest \"$GUESTS\"/{source} -lm")).expect_code(0);
    site
}

/// Records `command` as the trace `T`.
fn record(site: &Site, command: &str) {
    site.run(&format!("rm -rf T; relive record -q -o T {command}; test -e T/manifest.json")).expect_code(0);
}

fn why(site: &Site, arguments: &str) -> Value {
    serde_json::from_slice(&site.run(&format!("relive why --json {arguments}")).expect_code(FOUND).stdout).unwrap()
}

fn links(answer: &Value) -> Vec<&Value> {
    answer["chains"].as_array().unwrap().iter().flat_map(|chain| chain["links"].as_array().unwrap()).collect()
}

/// Checks that the answer has a link for each comment `CASE...: KIND` in `source`.
fn expect_marked_links(answer: &Value, source: &str, case: &str) {
    let text = std::fs::read_to_string(format!("{REPOSITORY}/guests/why/{source}")).unwrap();
    let found: Vec<String> = links(answer).iter().map(|it| format!("{} {}", it["kind"], it["place"]["line"])).collect();
    let mut marks = 0;
    for (number, line) in (1..).zip(text.lines()) {
        let comment = line.split_once(" // ").map_or("", |(_, comment)| comment);
        if let Some((_, kind)) = comment.split_once(": ").filter(|(cases, _)| cases.split(' ').any(|it| it == case)) {
            assert!(found.contains(&format!("\"{kind}\" {number}")), "{case}: no {kind} at line {number}: {found:?}");
            marks += 1;
        }
    }
    assert!(marks > 0 || found.is_empty(), "{case}: {found:?}");
}

/// Each case of `crashes.c` is given with its kind of failure, and the end of its last chain unless that varies.
fn check(cases: &[(&str, &str, &str)]) {
    let variants = [("-O2", ""), ("-O0", ""), ("-O2", "--level serial"), ("-O1 -fno-plt -no-pie", "--chaos --seed 1")];
    let variants = &variants[..if long() { variants.len() } else { 1 }];
    check_with(cases, &[variants, &[("-O2", "--level syscall")]].concat());
}

/// The same for each of these flags of the compiler and of `record`.
fn check_with(cases: &[(&str, &str, &str)], variants: &[(&str, &str)]) {
    for (flags, level) in variants {
        let site = built("why/crashes.c", &format!("-g {flags}"));
        for &(case, kind, end) in cases {
            record(&site, &format!("{level} ./guest {case}"));
            let answer = why(&site, "T");
            assert_eq!(answer["failure"]["kind"], kind, "{case} {flags}");
            expect_marked_links(&answer, "crashes.c", case);
            let last = answer["chains"].as_array().unwrap().last();
            assert!(end.is_empty() || last.unwrap()["end"] == end, "{case} {flags}: {answer}");
        }
    }
}

#[test]
fn a_value_is_followed_to_its_origin() {
    check(&[
        ("thread", "bad_read", "constant"),
        ("argument", "bad_read", "constant"),
        ("copy", "bad_read", "constant"),
        ("exchange", "bad_read", "constant"),
        ("initial", "bad_read", "initial"),
        ("input", "bad_read", "outside"),
        ("distant", "bad_read", "constant"),
        ("busy", "bad_read", ""),
    ]);
}

#[test(full)]
fn a_register_is_followed_back_over_a_handler_that_has_returned() {
    let site = Site::new();
    let source = "void again(int number) { signal(number, SIG_DFL); kill(getpid(), number); }
        int main(void) { signal(SIGSEGV, again); *(volatile int *)0 = 1; }";
    site.run(&format!("echo '{source}' >guest.c; gcc -g -include signal.h -include unistd.h guest.c")).expect_code(0);
    record(&site, "--level syscall ./a.out");
    assert_eq!(why(&site, "T")["chains"][0]["end"], "constant");
}

#[test(full)]
fn a_long_handler_is_not_blamed_for_a_register() {
    let site = Site::new();
    let source = "void again(int number) { signal(number, SIG_DFL); for (volatile int left = 1e6; left;) left--; }
        int main(void) { signal(SIGSEGV, again); *(volatile int *)0 = 1; }";
    site.run(&format!("echo '{source}' >guest.c; gcc -g -include signal.h guest.c")).expect_code(0);
    record(&site, "./a.out");
    let answer = why(&site, "T");
    assert!(matches!(links(&answer)[..], [only] if only["place"]["line"] == 2), "{answer}");
}

#[test(full)]
fn the_heap_of_a_static_program_is_known() {
    let cases =
        [("freed", "bad_read", "freed"), ("twice", "double_free", "freed"), ("unwritten", "bad_read", "unwritten")];
    check_with(&cases, &[("-O2 -static", "")]);
}

#[test(full)]
fn a_pointer_is_followed_through_the_registers_that_free_saves() {
    let site = Site::new();
    site.write("big.c", "#include <stdlib.h>\nint main(void) { volatile char *block = malloc(1 << 20); free((void *)block); return block[9000]; }\n");
    site.run("gcc -w -g -O1 -fno-builtin big.c").expect_code(0);
    record(&site, "--level syscall ./a.out");
    let answer = why(&site, "T");
    assert_eq!(answer["chains"].as_array().unwrap().last().unwrap()["end"], "freed", "{answer}");
}

#[test(full)]
fn the_heap_of_musl_is_known() {
    needs::program("musl-gcc").require();
    for linking in ["", "-static"] {
        let site = Site::new();
        site.run(&format!(
            "musl-gcc -g -O2 -w {linking} -DM_PERTURB=0 -Dmallopt=fmin -o guest \"$GUESTS\"/why/crashes.c"
        ))
        .expect_code(0);
        for (case, end) in [("unmapped", "freed"), ("unwritten", "unwritten")] {
            record(&site, &format!("./guest {case}"));
            let answer = why(&site, "T");
            assert_eq!(answer["chains"].as_array().unwrap().last().unwrap()["end"], end, "{case} {linking}: {answer}");
            expect_marked_links(&answer, "crashes.c", case);
        }
    }
}

#[test(full)]
fn heap_blocks_show_their_allocation_and_release() {
    check(&[
        ("freed", "bad_read", "freed"),
        ("twice", "double_free", "freed"),
        ("reused", "bad_read", "freed"),
        ("unmapped", "bad_read", "freed"),
        ("grown", "bad_read", "constant"),
        ("unwritten", "bad_read", "unwritten"),
        ("overflow", "corrupt_heap", ""),
    ]);
}

#[test(full)]
fn each_kind_of_crash_has_its_operand() {
    check(&[
        ("divide", "division", "constant"),
        ("jump", "bad_jump", "constant"),
        ("subscript", "bad_read", "constant"),
        ("intercepted", "bad_read", "constant"),
        ("handler", "bad_read", "constant"),
        ("blocked", "bad_read", "constant"),
        ("child", "bad_read", "constant"),
        ("assertion", "abort", "constant"),
        ("status", "exit", "constant"),
        ("recursion", "stack_overflow", ""),
    ]);
}

#[test(full)]
fn the_eviction_is_another_threads_store() {
    for flags in ["-g -O0", "-g -O2"] {
        let site = built("demo/eviction.c", flags);
        site.run("relive hunt --seed 1 -j1 -o T ./guest").expect_code(FOUND);
        let answer = why(&site, "T");
        let [read, store] = links(&answer)[..] else { panic!("{answer}") };
        for (link, kind, line) in [(read, "read", 65), (store, "stored", 37)] {
            let found = json!([link["kind"], link["place"]["line"], link["value"], link["locks"]]);
            assert_eq!(found, json!([kind, line, "NULL", ["lock"]]));
            assert!(link["variable"].as_str().unwrap().starts_with("cache["), "{link}");
        }
        assert_ne!(read["thread"], store["thread"]);
    }
}

#[test(full)]
fn a_choice_is_followed_to_the_thread_that_caused_it() {
    let guests =
        [("expired_observer.cpp", "-O2", 51), ("expired_observer.cpp", "-O0", 51), ("pure_virtual.cpp", "-O0", 22)];
    for (source, flags, line) in &guests[..if long() { guests.len() } else { 1 }] {
        let site = built(&format!("hunt/{source}"), &format!("-g {flags}"));
        site.run("relive hunt --seed 1 -j1 -o T ./guest").expect_code(FOUND);
        let answer = why(&site, "T");
        let is_cause = |it: &&Value| it["kind"] == "stored" && it["thread"] == "0" && it["place"]["line"] == *line;
        assert!(links(&answer).iter().any(is_cause), "{source} {flags}: {answer}");
    }
}

#[test(full)]
fn gdb_goes_to_each_position() {
    needs::GDB.require();
    let site = built("why/crashes.c", "-g");
    for (command, start) in [("./guest thread", "starti"), ("--level serial sh -c './guest thread; exit 3'", "when")] {
        record(&site, command);
        let answer = why(&site, "T");
        let mut line = format!("{} --gdb-batch --gdb-command {start}", answer["debug_command"].as_str().unwrap());
        let sites: Vec<&Value> = links(&answer).into_iter().chain([&answer["failure"]]).collect();
        // A position that does not exist must not end the session.
        let positions = sites.iter().map(|site| site["position"].as_str().unwrap());
        for position in ["99999999999:1", "100:1"].into_iter().chain(positions) {
            for command in [&format!("goto {position}"), "echo >>>", "when", "print/x $pc"] {
                line.extend([" --gdb-command '", command, "'"]);
            }
        }
        let said = site.run(&(line + " 2>&1")).text();
        let stops: Vec<&str> = said.split(">>>").skip(3).collect();
        assert_eq!(stops.len(), sites.len(), "{said}");
        for (stop, site) in stops.iter().zip(sites) {
            let (_, address) = site["position"].as_str().unwrap().split_once(':').unwrap();
            let thread = format!("thread {},", site["thread"].as_str().unwrap());
            assert!(stop.starts_with(&thread) && stop.contains(&format!("= 0x{address}\n")), "{site}\n{said}");
        }
    }
}

#[test]
fn a_value_is_named_by_the_user() {
    let site = built("why/crashes.c", "-g");
    record(&site, "./guest assertion");
    let text = site.run("relive why T").expect_code(FOUND).text();
    assert!(text.contains("assert(weight >= 0);") && text.contains("relive why --value NAME T"), "{text}");
    let answer = why(&site, "--value 'node->weights[1][2]' T");
    let address = format!("{}:4", links(&answer)[0]["address"].as_str().unwrap());
    for answer in [answer, why(&site, "--value weight T"), why(&site, &format!("--value {address} T"))] {
        assert_eq!(links(&answer)[0]["value"], "-5");
        expect_marked_links(&answer, "crashes.c", "assertion");
    }
    for (arguments, message) in [
        ("--value nothing", "no global"),
        ("--value 'table[2000]'", "no part `[2000]`"),
        ("--value 0x10", "not mapped"),
        ("--value 12", "an address has the form"),
        ("--process 7", "no process 7"),
    ] {
        expect_message(&site.run(&format!("relive why {arguments} T")).expect_code(125), &[message]);
    }
}

#[test]
fn a_run_without_a_failure_gets_one_line() {
    let site = built("why/crashes.c", "-g");
    record(&site, "./guest");
    let text = site.run("relive why T").expect_code(0).text();
    assert!(text.starts_with("No failure") && text.lines().count() == 1, "{text}");
    expect_marked_links(&site.json("relive why --json --value result T"), "crashes.c", "result");
}

#[test(full)]
fn a_packed_trace_of_a_stripped_program_has_offsets() {
    let site = built("why/crashes.c", "-O1 -s");
    record(&site, "./guest freed");
    site.run("relive pack -q T -o packed.relive && rm -r T guest").expect_code(0);
    let text = site.run("relive why packed.relive").expect_code(FOUND).text();
    let freed = text.lines().find(|line| line.contains("thread 0.0 freed the block"));
    assert!(freed.is_some_and(|line| line.contains(" at guest+0x")) && text.contains("is stripped"), "{text}");
}

#[test(full)]
fn the_process_that_failed_is_found_and_its_words_stay_text() {
    let site = built("why/crashes.c", "-g");
    site.write("script", "/bin/false; ./guest; ./guest divide '\u{1b}[2J'; status=$?; /bin/echo noise; exit $status");
    record(&site, "sh script");
    assert_eq!(why(&site, "T")["process"]["arguments"], json!(["./guest", "divide", "\u{1b}[2J"]));
    let text = site.run("mv T 'a b'; CLICOLOR_FORCE=1 relive why 'a b'").expect_code(FOUND).text();
    assert!(text.starts_with("Process ") && text.contains(" 'a b', then") && !text.contains('\u{1b}'), "{text}");
    assert_eq!(why(&site, "--process 0 'a b'")["failure"]["kind"], "exit");
}

#[test]
fn a_child_that_shares_memory_is_replayed_with_its_parent() {
    let site = built("why/crashes.c", "-g");
    record(&site, "--level serial ./guest sharing");
    expect_marked_links(&why(&site, "T"), "crashes.c", "thread");
}

#[test(full)]
fn a_failure_is_found_through_cargo_test() {
    let site = Site::new().with_variable("RUST_BACKTRACE", "0").with_variable("CARGO_TARGET_DIR", "target");
    site.write("Cargo.toml", "[workspace]\n[package]\nname = 'suite'\nedition = '2024'\n[lib]\npath = 'suite.rs'\n");
    site.run("cp \"$GUESTS\"/why/suite.rs . && cargo test --offline --lib --no-run").expect_code(0);
    for (test, kind) in [("crashes", "bad_read"), ("panics", "panic"), ("joins", "panic"), ("frees", "bad_free")] {
        record(&site, &format!("cargo test --offline --lib {test}"));
        let answer = why(&site, "T");
        assert!(answer["failure"]["kind"] == kind && answer["process"]["arguments"][1] == test, "{answer}");
        expect_marked_links(&answer, "suite.rs", test);
    }
}

#[test(full)]
fn the_stack_of_the_thread_that_took_a_checkpoint_is_used_again() {
    let site = built("why/reused_stacks.c", "-g");
    record(&site, "--level serial ./guest");
    expect_marked_links(&why(&site, "T"), "reused_stacks.c", "all");
}

#[test(full)]
fn a_failure_is_found_through_ctest() {
    needs::program("ctest").require();
    let site = built("why/crashes.c", "-g");
    site.write("CTestTestfile.cmake", "add_test(a ./guest)\nadd_test(b ./guest thread)\nadd_test(c ./guest)\n");
    record(&site, "ctest");
    expect_marked_links(&why(&site, "T"), "crashes.c", "thread");
}

#[test(full)]
fn a_failure_after_the_size_limit_is_blamed_on_the_limit() {
    let site = built("why/after_limit.c", "-g");
    for arguments in ["", "hang"] {
        site.run(&format!("rm -rf T; relive record --max-size 1M -o T ./guest {arguments} 2> stopped"));
        let ended = site.run("relive why T").expect_code(125);
        expect_message(&ended, &["it reached its time or size limit", "a larger --max-size"]);
        assert!(!ended.stderr.contains("race"), "{}", ended.stderr);
    }
    for command in ["races", "locks"] {
        let report = site.run(&format!("relive {command} T")).expect_code(0).text();
        assert!(report.contains("the recording ends early: it reached its time or size limit"), "{command}: {report}");
    }
}

#[test(full)]
fn a_chain_starts_at_a_position() {
    let site = built("why/crashes.c", "-g");
    record(&site, "./guest");
    let answer = site.json("relive why --json --value result T");
    let store = links(&answer)[1]["position"].as_str().unwrap();
    let answer = site.json(&format!("relive why --json --at '[{store}]' T"));
    assert!(answer["failure"].is_null() && answer["at"]["position"] == store, "{answer}");
    let found: Value = links(&answer).iter().map(|it| json!([it["kind"], it["variable"], it["value"]])).collect();
    assert_eq!(found, json!([["stored", "result", "42"], ["read", "number", "1"]]));
    assert_eq!(links(&site.json(&format!("relive why --json --at {store} --value argc T")))[0]["value"], "1");
    for position in ["0:1", "100:1", "99999999999:1", "99999999999:0"] {
        expect_message(&site.run(&format!("relive why --at {position} T")).expect_code(125), &["no such position"]);
    }
    record(&site, "sh -c './guest assertion; true'");
    let call = why(&site, "--process guest T")["failure"]["position"].clone();
    expect_marked_links(&why(&site, &format!("--process guest --at {call} T")), "crashes.c", "assertion");
}
