//! `relive hunt --again`: the recipe of one build judges another.

use super::{guests, hunt, shell, succeeds};
use relive_testing::sandbox::Sandbox;
use relive_testing::{REPOSITORY, needs, repetitions};
use serde_json::Value;
use std::fs;

const LOCK: &str = "pthread_mutex_lock(&stock);";
const UNLOCK: &str = "pthread_mutex_unlock(&stock);";
const SALE: &str = "if (left > 0) { // <bug>\nleft--; // <bug>\nsold++; // <bug>\n}";

fn source(path: &str) -> String {
    fs::read_to_string(format!("{REPOSITORY}/guests/hunt/{path}")).unwrap()
}

/// Builds `./program` from `text`, in a file with this `name`.
fn build(sandbox: &Sandbox, name: &str, text: &str) {
    fs::write(sandbox.path(name), text).unwrap();
    let compiler = match name.rsplit('.').next() {
        Some("rs") => "rustc -g -O --edition 2024",
        Some("cpp") => "g++ -std=c++20 -g -O2 -pthread",
        _ => "gcc -g -O2 -pthread",
    };
    succeeds(sandbox, &format!("{compiler} {name} -o program"));
}

/// Moves all lines, and adds a print to each function.
fn shifted(text: &str) -> String {
    let print = |line: &str| match line {
        "{" => "\n__builtin_puts(__func__);\n",
        _ if line.starts_with("fn ") => "\nprintln!();\n",
        _ => "\n",
    };
    "\n\n\n".to_owned() + &text.lines().flat_map(|line| [line, print(line)]).collect::<String>()
}

/// `tickets.c` with `fix` in place of its bug.
fn tickets(fix: &str) -> String {
    let text = source("again/tickets.c");
    format!("{}{fix}\n{}", text.split_once("    if (left").unwrap().0, text.rsplit_once("<bug>").unwrap().1)
}

fn has_recipe(sandbox: &Sandbox, arguments: &str) -> bool {
    succeeds(sandbox, "rm -rf found");
    hunt(sandbox, &format!("--why {arguments}")).1["failure"]["why"]["recipe"].is_string()
}

fn again(sandbox: &Sandbox, arguments: &str) -> (Option<i32>, Value) {
    let run = shell(sandbox, &format!("$RELIVE hunt --json --seed 1 --again {arguments}"));
    (run.status, serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run:?}")))
}

fn expect(sandbox: &Sandbox, arguments: &str, status: i32) -> Value {
    let (found, result) = again(sandbox, arguments);
    assert_eq!(found, Some(status), "{arguments}: {result}");
    result
}

#[test]
fn a_stored_recipe_needs_its_places_to_be_reached() {
    let sandbox = Sandbox::new();
    succeeds(&sandbox, &format!("cp '{REPOSITORY}/crates/launcher/hunt/golden/holds-1.json' old.json"));
    build(&sandbox, "tickets.c", &shifted(&tickets(SALE)));
    let result = expect(&sandbox, "old.json -n 4 ./program", 66);
    assert!(result["again"]["holds"][0].as_str().unwrap().starts_with("sell() tickets.c:"), "{result}");
    assert_eq!(expect(&sandbox, "old.json -n 4 ./program skipped", 125)["again"]["places"][0]["exists"], true);
    let locked = tickets(&format!("{LOCK}\n{SALE}\n{UNLOCK}"));
    build(&sandbox, "tickets.c", &locked);
    expect(&sandbox, "old.json -n 8 ./program", 0);
    expect(&sandbox, "old.json -n 1 ./program", 125);
    build(&sandbox, "tickets.c", &locked.replace("sell", "vend"));
    assert_eq!(expect(&sandbox, "old.json -n 2 ./program", 125)["again"]["places"][0]["exists"], false);
    for (preparation, name, problem) in [
        ("head -c 99 old.json >cut.json", "cut.json", "it is damaged"),
        ("$RELIVE record -o plain true", "plain", "has no recipe"),
        ("sed 's/check\": false/check\": true/' old.json >check.json", "check.json", "give the same --check"),
    ] {
        let run = shell(&sandbox, &format!("{preparation}; $RELIVE hunt --again {name} ./program"));
        assert!(run.status == Some(125) && run.stderr.contains(problem), "{run:?}");
    }
}

#[test(full)]
fn wrong_fixes_fail_and_right_ones_pass() {
    let sandbox = Sandbox::new();
    build(&sandbox, "tickets.c", &tickets(SALE));
    assert!(has_recipe(&sandbox, "env SECRET=swordfish ./program"));
    succeeds(&sandbox, "! grep -e swordfish -e left -e / found/recipe.json && $RELIVE pack found");
    expect(&sandbox, "found -n 8 ./program another test", 125);
    let unbuilt = shell(&sandbox, "$RELIVE hunt --again found sh -c 'gcc -Dsold=1 tickets.c && ./program'");
    assert!(unbuilt.status == Some(125) && unbuilt.stderr.contains("before the recipe's program"), "{unbuilt:?}");
    let both = "pthread_mutex_lock(clerk ? &stock : &till);\npthread_mutex_lock(clerk ? &till : &stock);";
    for (fix, status) in [
        (format!("{LOCK}\nint any = left > 0;\n{UNLOCK}\nif (any) {{\nleft--;\nsold++;\n}}"), 66),
        ("int seen = atomic_load(&left);\natomic_store(&left, 0);\nsold += seen;".to_owned(), 66),
        (format!("sched_yield();\n{SALE}"), 66),
        (format!("if (clerk) usleep(40000);\n{SALE}"), 66),
        (format!("{both}\n{SALE}\n{UNLOCK}\npthread_mutex_unlock(&till);"), 66),
        (format!("{LOCK}\n{SALE}\n{UNLOCK}"), 0),
        ("sold += atomic_exchange(&left, 0);".to_owned(), 0),
    ] {
        build(&sandbox, "tickets.c", &tickets(&fix));
        let runs = if status == 0 { 20 } else { 200 };
        let (found, result) = again(&sandbox, &format!("found.relive -n {runs} ./program"));
        assert_eq!(found, Some(status), "{fix}: {result}");
    }
}

#[test(long)]
fn rare_bugs_come_back_within_twenty_runs_after_an_edit() {
    let mut missed = Vec::new();
    for (name, _) in guests() {
        let sandbox = Sandbox::new();
        build(&sandbox, name, &source(name));
        let has_recipe = has_recipe(&sandbox, "-n 5000 ./program");
        build(&sandbox, name, &shifted(&source(name)));
        if !has_recipe || again(&sandbox, "found -n 20 ./program").0 != Some(66) {
            missed.push(name);
        }
    }
    assert!(missed.len() <= repetitions(0, 2), "{missed:?}");
}

#[test(full)]
fn a_stall_outlasts_a_longer_sleep_and_a_variation_comes_again() {
    let sandbox = Sandbox::new();
    let text = source("timing/waits.c");
    build(&sandbox, "waits.c", &text);
    assert!(has_recipe(&sandbox, "--vary reads ./program reads"));
    build(
        &sandbox,
        "waits.c",
        &shifted(&format!("#include <unistd.h>\n#define usleep(time) usleep(5 * (time))\n{text}")),
    );
    let stall = format!("'{REPOSITORY}/crates/launcher/hunt/golden/stall-1.json'");
    for (recipe, name) in [(stall.as_str(), "server"), ("found", "reads")] {
        expect(&sandbox, &format!("{recipe} -n 20 ./program {name}"), 66);
        expect(&sandbox, &format!("{recipe} -n 4 ./program {name} fixed"), 0);
        expect(&sandbox, &format!("{recipe} -n 4 ./program folders"), 125);
    }
}

#[test(full)]
fn a_line_is_not_taken_for_another_with_its_text() {
    let sandbox = Sandbox::new();
    let text = source("again/twins.c");
    build(&sandbox, "twins.c", &text);
    assert!(has_recipe(&sandbox, "./program"));
    // The added call gives the first of the two lines the number that the second had.
    build(&sandbox, "twins.c", &text.replace("// <edit>", "\nwrite(ends[1], \"\", 0);"));
    let result = expect(&sandbox, "found -n 20 ./program", 66);
    assert!(result["again"]["places"][0]["place"].as_str().unwrap().contains("twins.c:16 (was line 15)"), "{result}");
}

#[test(long)]
fn a_stall_is_found_again_in_an_edited_script() {
    needs::PYTHON.require();
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("waits.py"), source("timing/waits.py")).unwrap();
    assert!(has_recipe(&sandbox, "/usr/bin/python3 waits.py stamp"));
    fs::write(sandbox.path("waits.py"), format!("import json\nprint()\n{}", source("timing/waits.py"))).unwrap();
    expect(&sandbox, "found /usr/bin/python3 waits.py stamp", 66);
    expect(&sandbox, "found -n 4 /usr/bin/python3 waits.py stamp fixed", 0);
}

#[test(full)]
fn a_stall_is_found_behind_many_new_visits_and_after_a_first_run_with_more() {
    needs::PYTHON.require();
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("waits.py"), source("timing/waits.py")).unwrap();
    assert!(has_recipe(&sandbox, "/usr/bin/python3 waits.py stamp"));
    // The interpreter makes these readings from the same code as the test's.
    let readings = "import os, time\nfor _ in range(90 if os.path.exists('compiled') else 100): time.time_ns()";
    fs::write(sandbox.path("waits.py"), format!("{readings}\nopen('compiled', 'w')\n{}", source("timing/waits.py")))
        .unwrap();
    let result = expect(&sandbox, "found -n 4 -j 1 /usr/bin/python3 waits.py stamp fixed", 0);
    assert!(result["again"]["places"][0]["place"].as_str().unwrap().starts_with("test_stamp()"), "{result}");
}
