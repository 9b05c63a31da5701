//! The exception that `relive why` names in Python and JavaScript.

use super::{HUNT, expect, place};
use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::Site;

const DEBIAN: &str = "/usr/bin/python3 -IS";
const FREE_THREADED: &str = "\"$REPOSITORY\"/target/free-threaded/conda/bin/python3 -IS";
const GUESTS: &str = "\"$GUESTS\"/languages";

/// Records `command`, and expects `parts` and no harmless exception in its explanation.
fn check(site: &Site, command: &str, parts: &[&str]) {
    site.run(&format!("rm -rf T; relive record -o T -- {command}")).expect_code(1);
    let report = expect(site, "relive why T", 66, parts);
    assert!(!report.contains("harmless"), "{report}");
}

fn check_ending(python: &str, ending: &str, parts: &[&str]) {
    check(&Site::new(), &format!("{python} {GUESTS}/endings.py {ending}"), parts);
}

fn raised(subject: &str) -> String {
    let at = place("endings.py", "# raises");
    format!("{subject} was raised at withdraw() {at}\n    ValueError: the balance is −3\n")
}

fn check_unittest(python: &str) {
    let parts = ["a test failed", &place("one_failure.py", "# fails"), "AssertionError: 3 != 4"];
    check(&Site::new(), &format!("{python} {GUESTS}/one_failure.py"), &parts);
}

#[test(full)]
fn a_group_has_its_members_and_an_exception_its_cause() {
    needs::PYTHON.require();
    let second = "FileNotFoundError: [Errno 2] No such file or directory: '/missing'";
    check_ending(DEBIAN, "group", &[&raised("an uncaught exception"), second]);
    let text = "LookupError: -1099511627776, None, [1.5, 'a']";
    check_ending(DEBIAN, "cause", &[&place("endings.py", "# wraps"), text, &raised("its cause")]);
}

#[test(full)]
fn an_exit_has_only_an_exception_that_was_not_overcome() {
    needs::PYTHON.require();
    check_ending(DEBIAN, "thread", &[&raised("a thread had ended with an exception that")]);
    check_ending(DEBIAN, "handler", &["exited at handler()", &raised("in the handler of an exception that")]);
    check_ending(DEBIAN, "status", &[&format!("exited at status() {}", place("endings.py", "# exits"))]);
}

#[test(full)]
fn unittest_has_the_exception_that_it_counted() {
    needs::PYTHON.require();
    check_unittest(DEBIAN);
}

#[test(full)]
fn pytest_has_the_exception_that_it_counted_without_printing_it() {
    needs::program("pytest").require();
    let site = Site::new().with_variable("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1");
    let expected = |name| format!("@pytest.mark.xfail\ndef test_{name}(): raise KeyError('harmless')\n");
    let tests = format!("import json, pytest\n{}def test_b(): json.loads('')\n{}", expected("a"), expected("c"));
    site.write("test_a.py", &tests);
    let parts = ["a test failed", "test_b() test_a.py:4", "json.decoder.JSONDecodeError: Expecting value"];
    check(&site, "/usr/bin/python3 -m pytest --tb=no test_a.py", &parts);
}

#[test(full)]
fn a_rank_that_aborts_has_its_exception() {
    needs::MPI4PY.require();
    let job = format!("$MPIRUN -n 2 /usr/bin/python3 -I -m mpi4py {GUESTS}/endings.py rank");
    check(&Mpi::Open.site(), &job, &[&raised("in rank 1: an uncaught exception")]);
}

#[test(full)]
fn free_threaded_python_has_exceptions_lines_and_cycles() {
    needs::FREE_THREADED_PYTHON.require();
    check_unittest(FREE_THREADED);
    let site = Site::new();
    let program = "from threading import Barrier, Lock, Thread\na, b, both = Lock(), Lock(), Barrier(2)\n\
        def take(first, second):\n with first:\n  both.wait()\n  with second: pass\n\
        Thread(target=take, args=(a, b)).start()\ntake(b, a)\n";
    site.write("a.py", program);
    let report = expect(&site, &format!("{HUNT} -n 1 -- {FREE_THREADED} a.py"), 66, &["cycle: "]);
    // The second thread executes a copy of the bytecode.
    assert_eq!(report.matches("took it at take() a.py:4").count(), 2, "{report}");
}

#[test(full)]
fn an_uncaught_exception_of_node_has_its_line() {
    needs::program("node").require();
    let site = Site::new().with_variable("FORCE_COLOR", "1").with_variable("NODE_EXTRA_CA_CERTS", "");
    site.write(
        "a.js",
        "console.error(new Error('harmless'));\nfunction sum() { require('assert').equal(3, 4); }\nsum();",
    );
    // Some builds have debug information, which takes long to read.
    site.run("strip --strip-debug -o node \"$(node -p process.execPath)\"").expect_code(0);
    check(&site, "./node a.js", &["an uncaught exception was raised at sum() a.js:2", "3 == 4", "called from a.js:3"]);
}
