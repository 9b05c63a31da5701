//! Reports in the terms of Go, Python, Rust and Java, and `relive core`.

mod exceptions;
mod extensions;

use relive_testing::needs;
use relive_testing::runner::{Test, Tier};
use relive_testing::site::{Site, line_of};

pub(crate) const GO_BUILD: &str = concat!("GOCACHE='", env!("CARGO_TARGET_TMPDIR"), "/go-cache' go build");
/// A hang that is not seen at once would outlast the test.
const HUNT: &str = "relive hunt --timeout 1h -o T";

/// A site in which `./p` runs the guest with this name.
fn with(guest: &str, flags: &str) -> Site {
    let source = format!("\"$GUESTS\"/languages/{guest}");
    let (tool, build) = match guest.rsplit('.').next() {
        Some("go") => ("go", format!("{GO_BUILD} {flags} -o p {source}")),
        Some("c") => ("cc", format!("cc -g -pthread -o p {source}")),
        Some("rs") => ("rustc", format!("rustc -g {flags} -o p {source}")),
        Some("java") => ("javac", format!("javac -d . {source}")),
        _ => ("python3", format!("cp {source} . && ln -s \"$(python3 -c 'import sys; print(sys.executable)')\" p")),
    };
    needs::program(tool).require();
    let site = Site::new();
    site.run(&build).expect_code(0);
    site
}

fn place(guest: &str, mark: &str) -> String {
    format!("{guest}:{}", line_of(&format!("languages/{guest}"), mark))
}

/// Runs `command`, and expects all `parts` in what it prints.
fn expect(site: &Site, command: &str, status: i32, parts: &[&str]) -> String {
    // A site takes `panicked` on standard error for a fault of relive.
    let report = site.run(&format!("exec 2>&1; {command}")).expect_code(status).text();
    for part in parts {
        assert!(report.contains(part), "{part}: {report}");
    }
    report
}

#[test(full)]
fn a_timer_hides_no_deadlock_in_a_stripped_program() {
    let site = with("two_orders.go", "-ldflags='-s -w'");
    let holder = format!("holds it, and took it at main.both() {}", place("two_orders.go", "first.Lock"));
    let parts = ["cycle: goroutine", &place("two_orders.go", "guilty"), &holder, "it was created at main.main()"];
    let report = expect(&site, &format!("{HUNT} -n 9000 --seed 1 ./p"), 66, &parts);
    assert!(!report.contains("runtime."), "{report}");
    expect(&site, "relive view --no-races -o page T && grep -o 'goroutine [0-9]* waits for mutex' page", 0, &[]);
}

#[test(full)]
fn a_cycle_that_a_sleeping_goroutine_could_break_is_shown_at_the_timeout() {
    let parts = ["took over", "possible cycle: goroutine", &place("two_orders.go", "guilty")];
    expect(&with("two_orders.go", ""), "SLEEPER=1 relive hunt --timeout 3s -n 9000 --seed 1 -o T ./p", 66, &parts);
}

#[test(full)]
fn a_wait_that_a_timer_ends_is_no_deadlock() {
    let site = with("waits_for_timer.go", "");
    expect(&site, &format!("{HUNT} -n 1 ./p"), 0, &["no failure"]);
    let parts = ["took over", "can't tell", &place("waits_for_timer.go", "// waits"), "a timer will call context."];
    expect(&site, "relive hunt -n 1 --timeout 1s -o U ./p long", 66, &parts);
    assert!(!expect(&site, "relive locks U", 0, &["Undecided"]).contains("No deadlock"));
}

#[test(full)]
fn a_go_panic_has_its_line_and_its_chain() {
    let site = with("late_add.go", "");
    site.run(&format!("{HUNT} ./p")).expect_code(66);
    let at = place("late_add.go", "guilty");
    expect(&site, "relive why T", 66, &["goroutine 1 read from the bad address 0x0", &at, "NULL from main.answer"]);
    // Without checkpoints, each step back would replay the program from its start, and the `go` command above it.
    let parts = ["main.answer held NULL", "restoring the checkpoint"];
    expect(&site, "RELIVE_LOG=debug relive why --value main.answer T", 66, &parts);
}

#[test(full)]
fn the_steps_of_a_go_program_are_those_of_goroutines() {
    let site = with("oversold.go", "");
    let result = site.json(&format!("{HUNT} -n 9000 --why --json ./p 2>/dev/null; true"));
    let steps = result["failure"]["why"]["schedule"]["steps"]["failing"].as_array().cloned().unwrap_or_default();
    let line = line_of("languages/oversold.go", "stock > 0");
    let mut checkers: Vec<_> = steps.iter().filter(|it| it["line"] == line).map(|it| &it["logical_thread"]).collect();
    checkers.dedup();
    assert!(checkers.len() >= 2 && checkers.iter().all(|it| it.to_string().contains("goroutine")), "{result}");
}

#[test(full)]
fn python_has_holders_and_cycles_of_its_locks_and_of_the_interpreter_lock() {
    let site = with("two_orders.py", "");
    let holder = format!("took it at both() {}", place("two_orders.py", "with first"));
    expect(&site, &format!("{HUNT} ./p two_orders.py"), 66, &["cycle: ", &place("two_orders.py", "guilty"), &holder]);
    let parts = ["-> GIL -> ", "waits for mutex", &place("interpreter_lock.py", "guilty"), "at hold()"];
    expect(&with("interpreter_lock.py", ""), &format!("{HUNT} -n 1 ./p interpreter_lock.py"), 66, &parts);
}

#[test(full)]
fn an_uncaught_python_exception_has_its_line() {
    let site = with("evicted.py", "");
    site.write("a.py", "import json\ndef load():\n    json.loads('{')\nload()\n");
    site.run("relive record -o T ./p a.py").expect_code(1);
    expect(&site, "relive why T", 66, &["raised at load() a.py:3", "JSONDecodeError", "called from <module>() a.py:4"]);
}

#[test(full)]
fn the_test_harness_hides_no_cycle_of_rust_mutexes() {
    let holder = format!("took it at under_harness::add() {}", place("under_harness.rs", "takes"));
    let parts = ["cycle: ", "under_harness::SIZES", &place("under_harness.rs", "guilty"), &holder];
    expect(&with("under_harness.rs", "--test"), &format!("{HUNT} -n 1 ./p --test-threads 2"), 66, &parts);
}

#[test(full)]
fn each_tokio_task_has_its_await() {
    let site = Site::new();
    let tokio = "tokio = { version = '1', features = ['rt-multi-thread', 'sync', 'macros', 'time'] }";
    site.write("Cargo.toml", &format!("[package]\nname = 'p'\nedition = '2024'\n[dependencies]\n{tokio}\n[workspace]"));
    site.run("mkdir src; cp \"$GUESTS\"/languages/tasks.rs src/main.rs; cargo build --offline").expect_code(0);
    let line = |mark| format!("main.rs:{}", line_of("languages/tasks.rs", mark));
    let report = expect(&site, "relive hunt -n 1 --timeout 3s -o T target/debug/p", 66, &[&line("joins"), "task "]);
    assert_eq!(report.matches(&line("guilty")).count() + report.matches("likewise task").count(), 2, "{report}");
    // The test's thread, which could have woken the task, has finished by the time of the exit.
    site.run(
        "cargo test --offline --no-run && cp $(ls -t $(find target/debug/build -name 'p-*' -executable) | head -1) t",
    )
    .expect_code(0);
    expect(&site, "relive record -o U ./t; relive locks U", 0, &["task ", &line("is slow"), "Undecided"]);
    site.run("cp \"$GUESTS\"/languages/full_pool.rs src/main.rs; cargo build --offline").expect_code(0);
    let queued = format!("main.rs:{}", line_of("languages/full_pool.rs", "never starts"));
    let report = expect(&site, "relive record -o V target/debug/p; relive locks V", 0, &["task 4 is queued", &queued]);
    assert!(report.matches("is queued").count() == 1 && !report.contains("likewise"), "{report}");
}

#[test(full)]
fn java_has_cycles_of_monitors_and_the_line_of_an_exception() {
    let site = with("TwoOrders.java", "");
    let parts =
        ["cycle: thread \"main\" -> Object@", "TwoOrders.enter() TwoOrders.java:", "thread \"writer\" holds it"];
    expect(&site, &format!("{HUNT} -n 1 java TwoOrders"), 66, &parts);
    site.run("relive record -o U java TwoOrders throw").expect_code(1);
    expect(&site, "relive why U", 66, &["NoSuchElementException", &place("TwoOrders.java", "// throws")]);
}

/// One test for each guest that has its guilty lines marked, and is correct with the argument `fixed`.
pub(crate) fn tests() -> impl Iterator<Item = Test> {
    let go = "closed_connection closes_twice dropped_signal late_add lost_update oversold reads_twice two_orders";
    let python = "evicted lost_notify overdraft two_instances two_orders";
    let guests =
        go.split(' ').map(|name| format!("{name}.go")).chain(python.split(' ').map(|name| format!("{name}.py")));
    guests.map(|guest| Test::new(format!("languages::guilty::{guest}"), Tier::Long, move || names_guilty_lines(&guest)))
}

fn names_guilty_lines(guest: &str) -> Result<(), String> {
    let site = with(guest, "");
    let command = if guest.contains(".py") { format!("./p {guest}") } else { "./p".to_owned() };
    let report = expect(&site, &format!("{HUNT} --why -n 9000 {command}"), 66, &[]);
    let said: String =
        report.lines().filter(|line| line.starts_with("relive: ")).flat_map(|line| [line, " "]).collect();
    let guilty = site.run(&format!("grep -n guilty \"$GUESTS\"/languages/{guest}")).expect_code(0).text();
    for (line, _) in guilty.lines().filter_map(|found| found.split_once(':')) {
        if ![' ', ','].iter().any(|end| said.contains(&format!("{guest}:{line}{end}"))) {
            return Err(format!("line {line} is not named:\n{report}"));
        }
    }
    expect(&site, &format!("relive hunt -n 50 -o U {command} fixed"), 0, &["no failure"]);
    Ok(())
}

fn with_published(guest: &str) -> Site {
    needs::OLD_PACKAGES.require();
    let site = Site::new();
    site.run(&format!("cp \"$GUESTS\"/languages/published/{guest} .")).expect_code(0);
    site
}

#[test(long)]
fn a_published_deadlock_of_logrus_is_explained() {
    let site = with_published("logrus.go");
    site.run(&format!("GO111MODULE=off GOPATH=/usr/share/gocode {GO_BUILD} -o p logrus.go")).expect_code(0);
    site.run(&format!("{HUNT} -n 9000 ./p")).expect_code(66);
    let lines =
        ["// formats", "// logs"].map(|mark| format!("logrus.go:{}", line_of("languages/published/logrus.go", mark)));
    // logrus is a library, so the report has the function that the program called, and not those inside it.
    let taken = "goroutine 1 holds it, and took it at github.com/sirupsen/logrus.(*Entry).Info() entry.go";
    expect(&site, "relive why T", 66, &["cycle: goroutine 1", &lines[0], &lines[1], taken]);
}

#[test(long)]
fn a_published_deadlock_of_log4j_is_explained() {
    let site = with_published("Log4j.java");
    let parts = ["cycle: thread ", "Category.callAppenders()", "Log4j.toString() Log4j.java:", "Log4j.deposit()"];
    let hunt = format!("export CLASSPATH=.:/usr/share/java/log4j-1.2.jar; javac Log4j.java && {HUNT} java Log4j");
    expect(&site, &hunt, 66, &parts);
}

/// A thread runs for long between two events while its accesses are reported, which the watchdog must allow.
#[test(long)]
fn a_published_race_of_dateutil_is_explained() {
    let hunt = format!("PYTHONPATH=\"$REPOSITORY\"/target/dateutil {HUNT} --why -n 9000 /usr/bin/python3 zones.py");
    expect(&with_published("zones.py"), &hunt, 66, &["tz.py:", "self._cachedate", "self._cachecomp"]);
}

#[test(full)]
fn a_step_in_an_accessor_has_its_callers_line_and_a_chain_its_whole_value() {
    let site = with("accessors.c", "");
    let parts = ["reads", "writes"].map(|mark| place("accessors.c", &format!("// {mark}")));
    let report = expect(&site, &format!("{HUNT} --why ./p"), 66, &[&parts[0], &parts[1]]);
    assert!(!report.contains("atomic_load") && !report.contains("atomic_store"), "{report}");
    site.run("relive record -o U ./p copy").expect_code(134);
    expect(&site, "relive why U", 66, &["stored 9 in shown", "read 9 from fresh", "stored 9 in fresh"]);
}

#[test(full)]
fn frames_without_debug_information_are_shown() {
    let site = Site::new();
    site.write("q.c", "#include <pthread.h>\npthread_mutex_t m;\nvoid queue_put(void) { pthread_mutex_lock(&m); }");
    site.write(
        "m.c",
        "#include <pthread.h>\nvoid queue_put(void);\nvoid *run(void *p) { queue_put(); return p; }\n\
        int main(void) { pthread_t t; queue_put(); pthread_create(&t, 0, run, 0); pthread_join(t, 0); }",
    );
    site.run("cc -shared -fPIC -o libq.so q.c && cc -g -pthread m.c ./libq.so").expect_code(0);
    expect(&site, &format!("{HUNT} -n 1 ./a.out"), 66, &["at queue_put() libq.so+", "called from run() m.c:3"]);
}

#[test(full)]
fn trials_get_the_random_bytes_and_the_clock_of_the_failed_run() {
    let site = with("lucky.c", "");
    site.write("run.sh", "d=$(mktemp -d) && cp p $d && $d/p; status=$?; rm -r $d; exit $status");
    // The update can be lost with one preemption or with two, and either is minimal for its run.
    expect(
        &site,
        &format!("{HUNT} --why sh run.sh"),
        66,
        &["the failure needs ", "hits = hits + 1;", "the passing run: "],
    );
    let difference = "does not repeat with its schedule: read() in thread 0 had another result";
    // The guest fails only once, so that must not be in a run that a hunt drops: beside another, or with skipped seconds.
    expect(&site, "touch seen; relive hunt --why -j1 --max-stall 0 -o U ./p seen", 66, &[difference]);
}

#[test(full)]
fn the_time_of_a_hunt_ends_its_trials() {
    let script = "sh -c 'mkdir once || sleep 3600; exit 1'";
    let result = Site::new().json(&format!("{HUNT} --why --time 1s --json -- {script}; true"));
    assert_eq!(result["failure"]["why"]["verdict"], "out-of-time", "{result}");
    assert_eq!(result["failure"]["why"]["cause"]["failure"]["kind"], "exit", "{result}");
}

#[test]
fn a_core_file_has_the_programs_state_at_any_position() {
    needs::program("gdb").require();
    let site = with("accessors.c", "");
    site.run("relive record -o T ./p copy").expect_code(134);
    // The path of the checkout may contain relive's name, as its frames would.
    let gdb = "gdb -q -batch -iex 'set filename-display basename' -ex 'thread apply all bt' -ex 'print shown' p";
    expect(&site, &format!("relive core T && {gdb} core"), 0, &["signal SIGABRT", "in main", "$1 = 9"]);
    let why = site.json("relive why --json T; true");
    let links = why["chains"][0]["links"].as_array().unwrap();
    let at = links.iter().rfind(|link| link["variable"] == "fresh").unwrap()["position"].as_str().unwrap();
    let parts = ["update (", "start_thread", "$1 = 1"];
    let report = expect(&site, &format!("relive core -q --at {at} -o early T && {gdb} early"), 0, &parts);
    assert!(!report.contains("relive") && !report.contains("load map"), "{report}");
    site.run("test $(($(stat -c '%b * %B * 4 < %s' early))) = 1").expect_code(0);
    expect(&site, "relive core T", 125, &["write a core file to core", "exists"]);
    expect(&site, "relive core --at 99999999:1 -o late T || test ! -e late", 0, &["no such position"]);
}
