//! What the binary prints is valid by its schema, and has no key that the schema does not describe.

use super::{keys, path_of};
use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::{Site, line_of};
use serde_json::Value;

const FOUND: i32 = 66;

/// Runs `relive COMMAND --json ARGUMENTS`, and checks each value that it prints against the schema `name`. Returns the
/// last one.
fn conforms(site: &Site, name: &str, line: &str, status: i32) -> Value {
    let schema: Value = serde_json::from_slice(&std::fs::read(path_of(name)).unwrap()).unwrap();
    let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
    compiler.add_resource(&path_of(name), schema.clone()).unwrap();
    let index = compiler.compile(&path_of(name), &mut schemas).unwrap();
    let (command, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let printed = site.run(&format!("relive {command} --json {arguments}")).expect_code(status).stdout;
    let mut values: Vec<Value> =
        serde_json::Deserializer::from_slice(&printed).into_iter().map(Result::unwrap).collect();
    for value in &values {
        if let Err(error) = schemas.validate(value, index) {
            panic!("{line}: {error:#}\n{value}");
        }
        let unknown = keys::undescribed(&schema, value);
        assert!(unknown.is_empty(), "{line}: docs/{name}.schema.json does not describe {unknown:?}");
    }
    values.pop().expect(line)
}

/// A site in which `./guest` is built from this file of `guests`.
fn built(source: &str) -> Site {
    let site = Site::new();
    site.run(&format!("gcc -w -g -pthread -o guest \"$GUESTS\"/{source} -lm")).expect_code(0);
    site
}

fn has_items(value: &Value) -> bool {
    value.as_array().is_some_and(|items| !items.is_empty())
}

#[test]
fn of_the_commands_that_read_a_trace() {
    let site = built("demo/tally.c");
    site.run("relive record -q --level serial -- sh -c './guest; true'").expect_code(0);
    assert!(has_items(&conforms(&site, "ls", "ls", 0)["traces"]));
    assert!(has_items(&conforms(&site, "ps", "ps", 0)));
    assert!(has_items(&conforms(&site, "stats", "stats", 0)["threads"]));
    assert!(has_items(&conforms(&site, "dump", "dump", 0)["records"]));
}

#[test]
fn of_doctor() {
    let report = conforms(&built("demo/tally.c"), "doctor", "doctor ./guest", 0);
    assert!(has_items(&report["program"]["modules"][0]["imports"]));
}

#[test]
fn of_the_analyses() {
    let site = built("demo/tally.c");
    site.run("relive record -q --level serial -o T ./guest").expect_code(0);
    assert!(has_items(&conforms(&site, "races", "races T", FOUND)["races"]));
    conforms(&site, "locks", "locks T", 0);
    assert!(conforms(&site, "critical-path", "critical-path --scale lock=0.5 T", 0)["prediction"].is_object());
}

#[test]
fn of_why_and_core() {
    let site = built("why/crashes.c");
    site.run("relive record -q -o T ./guest divide; test -e T/manifest.json").expect_code(0);
    let answer = conforms(&site, "why", "why T", FOUND);
    let position = answer["chains"][0]["links"][0]["position"].as_str().unwrap();
    assert!(conforms(&site, "why", &format!("why --at {position} T"), FOUND)["at"].is_object());
    conforms(&site, "core", "core -o core T", 0);
}

#[test]
fn of_log() {
    let site = built("demo/tally.c");
    site.run("relive record -q --level serial -o T ./guest").expect_code(0);
    let at = format!("--line tally.c:{},total", line_of("demo/tally.c", "printf"));
    conforms(&site, "log", &format!("log T --stack {at} --calls worker --printed calls"), 0);
    assert_eq!(conforms(&site, "log", "log T --writes total --last 2", 0)["kind"], "write");
}

#[test]
fn of_a_hunt_that_finds_a_deadlock() {
    let site = built("hunt/transfer.c");
    let result = conforms(&site, "hunt", "hunt --seed 1 -o T ./guest", FOUND);
    assert!(has_items(&result["failure"]["locks"]["cycles"]));
    assert_eq!(conforms(&site, "why", "why T", FOUND)["failure"]["kind"], "deadlock");
}

#[test]
fn of_the_library_level() {
    let site = built("library/objects.c -I \"$REPOSITORY\"/crates/sync/include");
    site.run("relive record -q --level library -o T ./guest poll").expect_code(0);
    assert!(has_items(&conforms(&site, "stats-library", "stats T", 0)["threads"]));
    assert!(has_items(&conforms(&site, "dump-library", "dump T", 0)["tapes"]));
}

#[test(full)]
fn of_hunts_with_explanations_recipes_and_races() {
    let site = built("hunt/overdraft.c");
    let result = conforms(&site, "hunt", "hunt --why --seed 1 -o T ./guest", FOUND);
    assert!(has_items(&result["failure"]["why"]["schedule"]["steps"]["failing"]));
    assert!(conforms(&site, "hunt", "hunt --again T --seed 1 ./guest", FOUND)["again"].is_object());
    let result = conforms(&built("hunt/timing/waits.c"), "hunt", "hunt --why --seed 1 ./guest order", FOUND);
    assert!(has_items(&result["failure"]["why"]["decider"]["changes"]));
    let result = conforms(&built("demo/tally.c"), "hunt", "hunt --races --seed 1 ./guest", FOUND);
    assert!(has_items(&result["failure"]["races"]["races"]));
}

#[test(full)]
fn of_an_exception() {
    needs::PYTHON.require();
    let site = Site::new();
    site.write("fails.py", "raise ValueError('outer') from None\n");
    site.run("relive record -q -o T /usr/bin/python3 fails.py").expect_code(1);
    assert_eq!(conforms(&site, "why", "why T", FOUND)["exception"]["kind"], "uncaught");
}

#[test(full)]
fn of_an_mpi_job() {
    let site = Mpi::Mpich.site_with("mpi/crooked_barrier.c");
    let result = conforms(&site, "hunt", "hunt --why -n 200 --seed 1 -o T -- $MPIRUN -n 3 ./guest", FOUND);
    assert!(result["failure"]["why"]["choice"].is_object());
    assert!(has_items(&conforms(&site, "stats-job", "stats T", 0)["ranks"]));
}
