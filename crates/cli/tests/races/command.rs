//! Tests the command-line behaviour of `relive races`: its options, the details of its reports and its exit status.
//! Also tests `relive run`.
//!
//! `crates/cli/tests/races/cases.rs` checks which races are found.

mod files;
mod gaps;
mod linking;
mod programs;
mod restricted;

use programs::{
    BLOCK, BOXES, FLAG, FOREIGN_UNLOCK, ITEMS, LATE, LIBRARY, NAMED, NODES, READERS, REPEATED_READS,
    SHARED_THREAD_LOCALS, TALLY_OUTPUT, TWO_LOCKS, WIDE,
};
use relive_testing::needs;
use relive_testing::sandbox::{Run, Sandbox};

/// The README's example, which counts its calls outside the lock.
const TALLY: &str = include_str!("../../../../guests/demo/tally.c");
/// A program without races.
const ORDERED: &str = include_str!("../../../../guests/demo/race_to_print.c");

fn build_tally(sandbox: &Sandbox) -> std::path::PathBuf {
    let certain = TALLY.replace("total, calls)", "total, 2000L)");
    assert_ne!(certain, TALLY);
    sandbox.build("tally", &certain)
}

fn races(run: &Run) -> &str {
    assert_eq!(run.status, Some(66), "{run:?}");
    &run.stdout
}

#[test(full)]
fn races_live_records_and_analyses_in_one_command() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    let live = sandbox.relive(["races", "--live", "--", "./tally"]);
    assert!(live.stderr.contains("relive: recorded to SANDBOX/traces/tally-1 "), "{}", live.stderr);
    let text = races(&live);
    assert!(text.strip_prefix(TALLY_OUTPUT).is_some_and(|text| text.starts_with("1 data race\n")), "{text}");
    // The recording is kept for later commands.
    let again = sandbox.relive(["races", "-q"]);
    assert!(races(&again).starts_with("1 data race\n"), "{}", again.stdout);
    assert_eq!(again.stderr, "");
    assert_eq!(sandbox.relive(["replay"]).stdout, TALLY_OUTPUT);
}

#[test(full)]
fn record_then_races_analyses_the_new_recording() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.build("block", BLOCK);
    sandbox.build("ordered", ORDERED);
    let tally = sandbox.relive(["record", "-q", "--then", "races", "--", "./tally"]);
    assert_eq!((tally.status, &*tally.stdout), (Some(66), TALLY_OUTPUT));
    assert!(tally.stderr.starts_with("1 data race\n"), "{}", tally.stderr);
    let block = sandbox.relive(["record", "-q", "--then", "races", "--", "./block"]);
    assert_eq!(block.status, Some(3), "the program's own failure takes precedence");
    assert!(block.stderr.starts_with("1 data race\n"), "{}", block.stderr);
    let said = sandbox.relive(["record", "-q", "--then", "races", "--", "sh", "-c", "echo said >&2"]);
    assert_eq!((said.status, &*said.stderr), (Some(0), "said\nno data races"), "printed only when recording");
    let ordered = sandbox.relive(["record", "-q", "--then", "races", "--", "./ordered"]);
    assert_eq!((ordered.status, &*ordered.stderr), (Some(0), "no data races"));
}

#[test(full)]
fn reports_say_where_threads_were_created_and_blocks_allocated() {
    let sandbox = Sandbox::new();
    sandbox.build("block", BLOCK);
    sandbox.relive(["record", "-q", "--", "./block"]);
    let found = sandbox.relive(["races", "-q"]);
    let text = races(&found);
    let report = text.replace("\n    ", " ").replace("\n  ", " ");
    for words in [
        "user() block.c:6 writes",
        "other() block.c:10 writes",
        "thread created by thread 0 at main() block.c:17",
        "thread created by thread 0 at main() block.c:18",
        "inside a heap block of 32 bytes allocated by thread 0 at make() block.c:13, called by main() block.c:16",
    ] {
        assert!(report.contains(words), "{words}\n{text}");
    }
    assert!(!report.contains("called by __libc") && !report.contains("_start()"), "callers of main(): {text}");
}

#[test(full)]
fn reports_show_the_racing_bytes_of_wide_accesses() {
    let sandbox = Sandbox::new();
    sandbox.build("wide", WIDE);
    sandbox.relive(["record", "-q", "--", "./wide"]);
    let found = sandbox.relive(["races", "-q"]);
    let text = races(&found);
    for words in [
        "writes 48 bytes, racing bytes: 02 03 04 01 02 03 04\n",
        "writes 16 bytes, racing bytes: 61 62 63 64 65 66 67\n",
        "bytes, racing bytes: 78\n",
    ] {
        assert!(text.contains(words), "{words}\n{text}");
    }
    let json = sandbox.relive(["races", "-q", "--format", "json"]);
    assert!(races(&json).contains("\"racing_bytes\": \"02030401020304\""), "{}", json.stdout);
}

#[test(full)]
fn a_race_is_reported_even_if_replay_diverges_before_its_second_access() {
    let sandbox = Sandbox::new();
    sandbox.build("late", LATE);
    let recorded = sandbox.relive(["record", "-q", "--level=sync", "--", "./late"]);
    assert_eq!(recorded.stdout, "ready\n");
    let found = sandbox.relive(["races", "-q"]);
    let text = races(&found);
    assert!(text.starts_with("1 data race\n"), "{text}");
    for words in
        ["main() late.c:16 reads ready", "writer() late.c:9 writes it", "The replay diverged from its recording here:"]
    {
        assert!(text.contains(words), "{words}\n{text}");
    }
}

/// Only a program that unlocks another thread's mutex could make the relaxed order go wrong.
#[test(full)]
fn analysis_does_not_diverge_when_another_thread_unlocks_a_mutex() {
    let sandbox = Sandbox::new();
    sandbox.build("handed", FOREIGN_UNLOCK);
    assert_eq!(sandbox.relive(["record", "-q", "--", "./handed"]).status, Some(0));
    let found = sandbox.relive(["races"]);
    assert_eq!(found.stderr.lines().count(), 2, "each replay runs once: {found:?}");
    assert!(found.status == Some(66) && found.stdout.contains("#1 unlock by another thread"), "{found:?}");
}

#[test]
fn detection_is_redone_when_sticky_reads_are_inconclusive() {
    let sandbox = Sandbox::new();
    sandbox.build("often", REPEATED_READS);
    for (recording, again) in [(&["./often"][..], 0), (&["./often", "meanwhile"][..], 1)] {
        sandbox.relive([&["record", "-q", "--level", "sync", "--"], recording].concat());
        let found = sandbox.relive(["races", "--verbose"]);
        assert_eq!((found.status, &*found.stdout), (Some(0), "no data races\n"));
        let retries = found.stderr.matches("first replay again, with accesses that it had skipped").count();
        assert_eq!(retries, again, "{}", found.stderr);
    }
}

#[test(full)]
fn reports_show_values_held_locks_and_stack_variables() {
    let sandbox = Sandbox::new();
    sandbox.build("held", TWO_LOCKS);
    sandbox.relive(["record", "-q", "--", "./held"]);
    let found = sandbox.relive(["races", "-q"]);
    let text = races(&found);
    let report = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for words in [
        "writes 4 bytes, value 40 17 |",
        "holds locks[0], taken at enter() held.c:4, called by adder() held.c:8",
        "holds locks[1], taken at enter() held.c:4, called by setter() held.c:16",
        "local of main(), declared at held.c:24, on the stack of thread 0",
    ] {
        assert!(report.contains(words), "{words}\n{text}");
    }
    assert!(text.starts_with("1 data race\n") && report.contains("results.sum: 4 bytes at "), "{text}");
}

#[test(full)]
fn reports_show_rwlocks_and_the_callers_of_unoptimised_code() {
    let sandbox = Sandbox::new();
    sandbox.build_with("readers", READERS, &["-O0"]);
    sandbox.relive(["record", "-q", "--", "./readers"]);
    let found = sandbox.relive(["races", "-q"]);
    let report = races(&found).split_whitespace().collect::<Vec<_>>().join(" ");
    for words in ["holds table for reading, taken at", "read-lock of table (event 1)"] {
        assert!(report.contains(words), "{words}\n{}", found.stdout);
    }
    assert_eq!(report.matches("#1 count()").count(), 2, "{}", found.stdout);
    assert_eq!(report.matches("#2 reader()").count(), 2, "{}", found.stdout);
}

#[test(full)]
fn suppressed_races_are_counted_and_do_not_fail() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.relive(["record", "-q", "--", "./tally"]);
    std::fs::write(sandbox.path("known"), "# the count is only a hint\nrace_top:^count$\n").unwrap();
    let hidden = sandbox.relive(["races", "-q", "--suppressions", "known"]);
    assert_eq!((hidden.status, &*hidden.stdout), (Some(0), "no data races; 1 suppressed\n"));
    std::fs::write(sandbox.path("known"), "racing:count\n").unwrap();
    let wrong = sandbox.relive(["races", "-q", "--suppressions", "known"]);
    assert_eq!(wrong.status, Some(125));
    assert!(wrong.stderr.starts_with("relive: ") && wrong.stderr.contains("known:1"), "{}", wrong.stderr);
}

#[test(full)]
fn suppressing_one_variable_hides_no_other_race_on_the_same_lines() {
    let sandbox = Sandbox::new();
    sandbox.build("named", NAMED);
    sandbox.relive(["record", "-q", "--", "./named"]);
    std::fs::write(sandbox.path("known"), "race:^cold$\nrace:^share$\n").unwrap();
    let text = sandbox.relive(["races", "-q", "--suppressions", "known"]);
    let text = races(&text);
    assert!(text.starts_with("1 data race") && text.contains("; 2 suppressed\n"), "{text}");
    assert!(text.contains("\n  colder: 2 bytes at ") && !text.contains("hid nothing"), "{text}");
}

#[test(full)]
fn reports_show_thread_names_thread_locals_and_typed_values() {
    let sandbox = Sandbox::new();
    sandbox.build("named", NAMED);
    sandbox.relive(["record", "-q", "--", "./named"]);
    let found = sandbox.relive(["races", "-q"]);
    let text = races(&found);
    assert!(text.starts_with("3 data races"), "{text}");
    for words in [
        "thread 0.0 \"chief\" writes 2 bytes, value -7",
        "thread 0.1 \"helper\" writes 2 bytes, value -8",
        "share: 8 bytes at ",
        "thread-local variable of thread 0, declared at named.c:7",
        "thread 0.0 \"chief\" writes 8 bytes, value 1.5",
        "thread 0.1 \"helper\" writes 8 bytes, value 2.5",
    ] {
        assert!(text.contains(words), "{words}\n{text}");
    }
    let json = sandbox.relive(["races", "-q", "--format", "json"]);
    let json: serde_json::Value = serde_json::from_str(races(&json)).unwrap();
    let own = json["races"].as_array().unwrap().iter().find(|race| race["object"]["kind"] == "thread-local");
    let own = own.expect("the thread-local variable");
    assert_eq!((&own["object"]["name"], &own["object"]["thread"]), (&"share".into(), &"0".into()));
    let of = |label: &str| own["accesses"].as_array().unwrap().iter().find(|it| it["thread_label"] == label);
    let chief = of("chief").expect("the chief's access");
    assert_eq!((&chief["value"], &chief["value_text"]), (&"0x3ff8000000000000".into(), &"1.5".into()));
    assert!(of("helper").is_some(), "{own}");
    let sarif = sandbox.relive(["races", "-q", "--format", "sarif"]);
    assert!(races(&sarif).contains("thread 0.1 \\\"helper\\\" writes"), "{}", sarif.stdout);
}

#[test(full)]
fn reports_name_the_thread_locals_of_libraries() {
    let sandbox = Sandbox::new();
    let libraries = ["left", "right"].map(|name| {
        let file = format!("lib{name}.so");
        let library = sandbox.build_with(&file, &LIBRARY.replace("NAME", name), &["-shared", "-fPIC"]);
        library.to_str().expect("a path").to_owned()
    });
    sandbox.build_with("lent", SHARED_THREAD_LOCALS, &[&libraries[0], &libraries[1]]);
    sandbox.relive(["record", "-q", "--", "./lent"]);
    let found = sandbox.relive(["races", "-q"]);
    let text = races(&found).replace("\n    ", " ");
    assert!(text.starts_with("2 data races"), "{text}");
    for name in ["left", "right"] {
        let variable = format!("\n  kept.{name}: 4 bytes at ");
        let declared = format!("thread-local variable of thread 0, declared at lib{name}.so.c:2");
        assert!(text.contains(&variable) && text.contains(&declared), "{text}");
    }
}

#[test(full)]
fn reports_on_stripped_programs_give_offsets_and_cannot_identify_atomics() {
    let sandbox = Sandbox::new();
    let program = sandbox.build("named", NAMED);
    assert!(std::process::Command::new("strip").arg(&program).status().is_ok_and(|status| status.success()));
    sandbox.relive(["record", "-q", "--", "./named"]);
    let found = sandbox.relive(["races", "-q"]);
    let text = races(&found);
    assert!(text.contains("; but without debug information, atomic loads and"), "{text}");
    let rules: Vec<&str> = text.lines().filter_map(|line| line.split("to suppress it: ").nth(1)).collect();
    assert!(!rules.is_empty() && rules.iter().all(|rule| rule.starts_with("race_top:^named+0x")), "{text}");
    let known = rules.join("\n");
    std::fs::write(sandbox.path("known"), known).unwrap();
    let hidden = sandbox.relive(["races", "-q", "--suppressions", "known"]);
    assert_eq!(hidden.status, Some(0), "{}", hidden.stdout);
}

#[test(full)]
fn a_flag_annotated_as_atomic_orders_the_data_that_it_guards() {
    let sandbox = Sandbox::new();
    sandbox.build("flag", FLAG);
    sandbox.relive(["record", "-q", "--level=sync", "--", "./flag"]);
    let plain = sandbox.relive(["races", "-q"]);
    assert!(races(&plain).starts_with("2 data races\n"), "{}", plain.stdout);
    for known in ["atomic:^ready$\n", "# both of its sides\natomic_in:^reader$\natomic_in:^writer$\n"] {
        std::fs::write(sandbox.path("known"), known).unwrap();
        let report = sandbox.relive(["races", "-q", "--annotations", "known"]);
        assert_eq!(report.status, Some(0), "{report:?}");
        assert!(report.stdout.starts_with("no data races"), "{}", report.stdout);
        assert!(!report.stdout.contains("data: 4 bytes"), "{}", report.stdout);
    }
    std::fs::write(sandbox.path("known"), "atomic:ready\nrace:data\n").unwrap();
    let wrong = sandbox.relive(["races", "-q", "--annotations", "known"]);
    assert_eq!(wrong.status, Some(125));
    assert!(wrong.stderr.contains("known:2: not an annotation"), "{}", wrong.stderr);
}

#[test(full)]
fn reports_name_heap_members_and_show_their_typed_values() {
    let sandbox = Sandbox::new();
    for level in ["-O0", "-O2"] {
        sandbox.build_with("items", ITEMS, &[level]);
        sandbox.relive(["record", "-q", "--level=sync", "--", "./items"]);
        let found = sandbox.relive(["races", "-q"]);
        let text = races(&found);
        for (member, size, value) in [("weight", 8, "1.5"), ("color", 4, "GREEN (5)"), ("tags[]", 2, "-7")] {
            assert!(text.contains(&format!("writes item.{member} in a heap block")), "{level}: {text}");
            assert!(text.contains(&format!("\n  item.{member}: {size} bytes at ")), "{level}: {text}");
            assert!(text.contains(&format!("writes {size} bytes, value {value}\n")), "{level}: {text}");
        }
        assert!(sandbox.relive(["races", "-q", "--format", "json"]).stdout.contains("\"name\": \"item.weight\""));
    }
    // Custom allocators get their memory from `mmap`.
    let mapped = "mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)";
    let mapped = ITEMS.replace("calloc(1, sizeof(struct item))", mapped).replace("<stdlib.h>", "<sys/mman.h>");
    sandbox.build("items", &mapped);
    sandbox.relive(["record", "-q", "--level=sync", "--", "./items"]);
    let found = sandbox.relive(["races", "-q"]);
    let text = races(&found);
    assert!(text.contains("writes item.color at 0x") && text.contains("\n  item.color: 4 bytes at "), "{text}");
    assert!(text.contains("writes 4 bytes, value GREEN (5)\n"), "{text}");
}

#[test(full)]
fn atomic_members_order_accesses_to_heap_blocks() {
    let sandbox = Sandbox::new();
    for level in ["-O0", "-O2"] {
        sandbox.build_with("boxes", BOXES, &[level]);
        sandbox.relive(["record", "-q", "--level=sync", "--", "./boxes"]);
        let report = sandbox.relive(["races", "-q"]);
        assert_eq!(report.status, Some(0), "{report:?}");
        assert!(
            report.stdout.starts_with("no data races\n\nUnordered atomic operations, which are not races: 1 pair."),
            "{report:?}"
        );
        // The same code with a plain `int` as the flag.
        let plain = [
            "atomic_int ready",
            "atomic_store_explicit",
            "atomic_load_explicit",
            "memory_order_release",
            "memory_order_acquire",
        ]
        .into_iter()
        .zip(["int ready", "__atomic_store_n", "__atomic_load_n", "__ATOMIC_RELEASE", "__ATOMIC_ACQUIRE"])
        .fold(BOXES.to_owned(), |source, (from, to)| source.replace(from, to));
        sandbox.build_with("boxes", &plain, &[level]);
        sandbox.relive(["record", "-q", "--level=sync", "--", "./boxes"]);
        assert_eq!(sandbox.relive(["races", "-q"]).status, Some(0), "the source shows the built-in functions");
    }
}

#[test(full)]
fn heap_fields_and_source_lines_can_be_annotated() {
    let sandbox = Sandbox::new();
    sandbox.build("nodes", NODES);
    sandbox.relive(["record", "-q", "--level=sync", "--", "./nodes"]);
    let plain = sandbox.relive(["races", "-q"]);
    assert!(races(&plain).starts_with("2 data races\n"), "{}", plain.stdout);
    for known in ["atomic_heap:^make$+4,4\n", "atomic_at:nodes.c:9\natomic_at:nodes.c:18\n"] {
        std::fs::write(sandbox.path("known"), known).unwrap();
        let report = sandbox.relive(["races", "-q", "--annotations", "known"]);
        assert_eq!(report.status, Some(0), "{report:?}");
        assert!(report.stdout.starts_with("no data races\n"), "{}", report.stdout);
    }
    // These annotations cover other bytes, and only one of the two accesses.
    std::fs::write(sandbox.path("known"), "atomic_heap:^make$+0,3\natomic_at:nodes.c:9\n").unwrap();
    let report = sandbox.relive(["races", "-q", "--annotations", "known"]);
    assert!(races(&report).starts_with("2 data races\n"), "{}", report.stdout);
    // Marking a race as benign adds no ordering.
    std::fs::write(sandbox.path("known"), "benign_at:nodes.c:9\n").unwrap();
    let report = sandbox.relive(["races", "-q", "--annotations", "known"]);
    assert!(races(&report).starts_with("1 data race; 1 suppressed\n"), "{}", report.stdout);
    assert!(report.stdout.contains("nodes.c:8 writes"), "{}", report.stdout);
}

#[test(full)]
fn reports_are_available_as_json_and_sarif() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.relive(["record", "-q", "--", "./tally"]);
    let parsed = |format: &str| {
        let run = sandbox.relive(["races", "-q", "--format", format]);
        serde_json::from_str::<serde_json::Value>(races(&run)).expect("one JSON value")
    };
    let json = parsed("json");
    assert_eq!(json["races"][0]["accesses"][0]["stack"][0]["function"], "count");
    let sarif = parsed("sarif");
    assert_eq!(sarif["version"], "2.1.0");
    assert_eq!(sarif["runs"][0]["results"][0]["codeFlows"][0]["threadFlows"].as_array().unwrap().len(), 2);
}

#[test(full)]
fn files_have_their_recorded_names_wherever_a_replay_finds_them() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.relive(["record", "-q", "-o", "old", "--", "./tally"]);
    // The trace has a copy of a program that was created during the recording.
    sandbox.relive(["record", "-q", "-o", "young", "--", "sh", "-c", "mkdir sub && cp tally sub && exec sub/tally"]);
    assert_eq!(sandbox.relive(["pack", "-q", "-o", "young.relive", "young"]).status, Some(0));
    let first_race_of = |trace: &str| {
        let run = sandbox.relive(["races", "-q", "--format", "json", trace]);
        serde_json::from_str::<serde_json::Value>(races(&run)).expect("one JSON value")["races"][0].clone()
    };
    let old = first_race_of("old");
    for (trace, program) in [("old", "tally"), ("young", "sub/tally"), ("young.relive", "sub/tally")] {
        let race = first_race_of(trace);
        let module = |frame: usize| race["accesses"][0]["stack"][frame]["module"].as_str().expect("a module");
        let path = std::fs::canonicalize(sandbox.path("")).unwrap().join(program);
        assert_eq!(module(0), path.to_str().unwrap(), "{trace}");
        assert!(!module(2).starts_with(path.parent().unwrap().to_str().unwrap()), "libc of {trace}: {}", module(2));
        assert_eq!(race["fingerprint"], old["fingerprint"], "{trace}");
    }
    let text = sandbox.relive(["races", "-q", "young"]).stdout;
    assert!(text.contains(", global of tally, "), "{text}");
    assert!(!text.contains("libc-call of 0x"), "libc-internal state has no address: {text}");
}

#[test(full)]
fn a_terminated_analysis_leaves_no_temporary_files() {
    let sandbox = Sandbox::new();
    sandbox.build("long", "int main(void) { for (volatile long i = 0; i < 1000000000; i++); return 0; }");
    sandbox.relive(["record", "-q", "--", "./long"]);
    let ended = sandbox.shell(
        "mkdir tmp; export TMPDIR=\"$PWD/tmp\"
         \"$RELIVE\" races -q >report & searcher=$!
         until cat /proc/$searcher/task/*/children | grep -q .; do kill -0 $searcher || exit 1; done
         kill -TERM $searcher; wait $searcher; echo $?; ls tmp",
    );
    assert_eq!((ended.stdout.as_str(), ended.stderr.as_str()), ("143\n", ""));
    assert!(std::fs::read_to_string(sandbox.path("report")).unwrap().contains("was stopped after"));
}

#[test(full)]
fn analysis_reports_processes_that_outlived_the_first() {
    let sandbox = Sandbox::new();
    // On a busy machine the child could otherwise still be starting when it is cut off.
    let script = "sleep 1000 >/dev/null 2>&1 & until read name </proc/$!/comm && [ $name = sleep ]; do sleep 0.01; done; echo $!";
    let left = sandbox.relive(["record", "-q", "--", "sh", "-c", script]);
    let killed = sandbox.shell(&format!("kill {}", left.stdout));
    let found = sandbox.relive(["races", "-q"]);
    assert_eq!((killed.status, found.status), (Some(0), Some(125)), "{found:?}");
    assert!(found.stdout.contains("the rest of the program sleep, which outlived the first process"), "{found:?}");
}

#[test(full)]
fn a_closed_pipe_is_not_an_error_but_a_full_disk_is() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.relive(["record", "-q", "--", "./tally"]);
    let unread = sandbox.shell("{ \"$RELIVE\" races -q; echo $? >&2; } | true");
    assert_eq!((unread.status, unread.stderr.as_str()), (Some(0), "66"));
    let full = sandbox.shell("exec \"$RELIVE\" races -q > /dev/full");
    assert_eq!(full.status, Some(125));
    assert!(full.stderr.starts_with("relive: write to stdout: No space left"), "{}", full.stderr);
}

#[test(full)]
fn a_trace_that_cannot_be_analysed_is_refused_with_the_remedy() {
    let sandbox = Sandbox::new();
    let program = build_tally(&sandbox);
    sandbox.relive(["record", "--order-only", "-q", "--", "./tally"]);
    let plain = sandbox.relive(["races"]);
    assert_eq!((plain.status, &*plain.stdout), (Some(125), ""));
    assert!(plain.stderr.ends_with("record it without --order-only"), "{}", plain.stderr);
    sandbox.relive(["record", "-q", "--", "./tally"]);
    std::fs::remove_file(&program).unwrap();
    sandbox.build("tally", ORDERED);
    let rebuilt = sandbox.relive(["races"]);
    assert_eq!(rebuilt.status, Some(66), "the saved program has the race: {rebuilt:?}");
    for usage in
        [&["races", "--live"][..], &["races", "--", "./tally"], &["races", "--live", "tally-1", "--", "./tally"]]
    {
        let run = sandbox.relive(usage);
        assert_eq!(run.status, Some(125), "{usage:?}: {run:?}");
        assert!(run.stderr.contains("Usage: relive races"), "{}", run.stderr);
    }
}

#[test]
fn run_dbi_keeps_the_programs_behaviour_or_says_why_it_cannot_translate() {
    needs::STATIC_LIBC.require();
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.build_with("whole", TALLY, &["-static"]);
    let run = sandbox.relive(["run", "--dbi", "--", "./tally"]);
    assert_eq!((run.status, &*run.stdout, &*run.stderr), (Some(0), TALLY_OUTPUT, ""));
    let whole = sandbox.relive(["run", "--dbi", "--", "./whole"]);
    assert_eq!((whole.status, &*whole.stdout), (Some(125), ""));
    assert!(whole.stderr.contains("statically linked"), "{}", whole.stderr);
    // The limit leaves address space only for a small code cache.
    let small = sandbox.shell("ulimit -v 1000000; exec \"$RELIVE\" run --dbi -- ./tally");
    assert_eq!((small.status, &*small.stdout, &*small.stderr), (Some(0), TALLY_OUTPUT, ""));
    assert_eq!(sandbox.relive(["run", "--dbi", "--", "./nothing"]).status, Some(127));
}
