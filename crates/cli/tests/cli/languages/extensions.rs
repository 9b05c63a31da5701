//! Native code under Python, Java and node: its frames stand beside those of the script.

use super::{HUNT, expect, place};
use relive_testing::needs;
use relive_testing::site::Site;

const PYTHON: &str = r#""$(python3 -c 'import sys; print(sys.executable)')" -S"#;

/// A site with the library `extension.so`, and a `script` in the file `name`.
fn with_script(flags: &str, name: &str, script: &[&str]) -> Site {
    let site = Site::new();
    site.run(&format!("cc {flags} -shared -fPIC -o extension.so \"$GUESTS\"/languages/extension.c")).expect_code(0);
    site.write(name, &script.join("\n"));
    site
}

#[test(full)]
fn a_crash_under_python_has_the_frames_of_an_extension_without_lines() {
    let site =
        with_script("", "t.py", &["import ctypes", "def run(): ctypes.CDLL('./extension.so').poke(None)", "run()"]);
    let parts = ["in poke() extension.so+", "called at run() t.py:2", "t.py:3"];
    expect(&site, &format!("relive record -q -o T {PYTHON} t.py; relive why T"), 66, &parts);
}

#[test(full)]
fn a_crash_under_node_has_the_javascript_callers() {
    needs::program("node").require();
    let script =
        ["function load() {", "  const path = './extension.so';", "  process.dlopen(module, path);", "}", "load();"];
    let site = with_script("-g", "t.js", &script);
    let parts = [&place("extension.c", "crashes"), "called from load() t.js:3", "called from t.js:5"];
    expect(&site, "relive record -q -o T node t.js; relive why T", 66, &parts);
}

#[test(full)]
fn a_function_that_v8_has_compiled_has_its_first_line() {
    needs::program("node").require();
    let script =
        ["// The first line.", "function load() {", "  process.dlopen(module, './extension.so'); }", "load();"];
    let site = with_script("-g", "t.js", &script);
    expect(
        &site,
        "relive record -q -o T node --always-sparkplug t.js; relive why T",
        66,
        &["called from load() t.js:2"],
    );
}

#[test(full)]
fn a_crash_under_java_has_the_java_callers() {
    needs::program("javac").require();
    let source = [
        "class Caller { static native int poke();",
        "  public static void main(String[] words) { System.load(words[0]);",
        "    poke(); } }",
    ];
    let site = with_script("-g", "Caller.java", &source);
    let record =
        "javac Caller.java && relive record -q -o T java -XX:-CreateCoredumpOnCrash Caller \"$PWD\"/extension.so >log";
    let parts = [&place("extension.c", "crashes"), "called from Caller.main() Caller.java:3"];
    expect(&site, &format!("{record}; relive why T"), 66, &parts);
}

#[test(full)]
fn a_race_under_python_has_the_steps_and_variables_of_the_extension() {
    let script = [
        "import ctypes, threading",
        "library, sums = ctypes.CDLL('./extension.so'), []",
        "def work(): sums.append(library.sum_to(20000))",
        "threads = [threading.Thread(target=work) for _ in range(2)]",
        "for thread in threads: thread.start()",
        "for thread in threads: thread.join()",
        "assert sums == [200010000] * 2, sums",
    ];
    let site = with_script("-g", "t.py", &script);
    let report = site.json(&format!("{HUNT} --why --json --seed 1 -n 9000 -- {PYTHON} t.py 2>log; true"));
    let rows =
        report["failure"]["why"]["schedule"]["steps"]["failing"].as_array().unwrap_or_else(|| panic!("{report}"));
    let access = rows.iter().find(|row| row["variable"] == "total").unwrap_or_else(|| panic!("{report}")).to_string();
    assert!(access.contains("extension.c") && access.contains("t.py"), "{access}");
}

#[test(full)]
fn a_lock_that_was_held_at_a_fork_has_its_holder() {
    let script = [
        "import os, threading",
        "guard, inside, forked = threading.Lock(), threading.Event(), threading.Event()",
        "def refresh():",
        "    with guard: inside.set(), forked.wait()",
        "threading.Thread(target=refresh).start(), inside.wait()",
        "child = os.fork()",
        "if child == 0: guard.acquire()",
        "forked.set(), os.waitpid(child, 0)",
    ];
    let site = with_script("", "t.py", &script);
    let parts =
        ["it was forked at <module>() t.py:6", "thread 0.0 held it at the fork, and took it at refresh() t.py:4"];
    expect(&site, &format!("{HUNT} --seed 1 -- {PYTHON} t.py"), 66, &parts);
}
