//! `relive log`. The guests `guests/log/values.*` print the rows that it must list.

use relive_testing::site::{Site, expect_message, line_of};
use relive_testing::{REPOSITORY, needs};
use serde_json::Value;
use std::fmt::Write;

const GO_BUILD: &str = "GOCACHE=\"$REPOSITORY\"/target/tmp/go-cache go build";

/// Builds `source` as `./guest`, and records that as the trace `T`. Returns its output too.
fn recorded(compiler: &str, source: &str, arguments: &str) -> (Site, String) {
    let site = Site::new();
    site.run(&format!("{compiler} -o guest \"$GUESTS\"/log/{source}")).expect_code(0);
    let output = site.run(&format!("relive record -q -o T {arguments}")).expect_code(0).text();
    (site, output)
}

fn case(name: &str) -> Site {
    recorded("gcc -g -pthread", "cases.c", &format!("./guest {name}")).0
}

fn at(mark: &str) -> String {
    format!("cases.c:{}", line_of("log/cases.c", &format!("// {mark}")))
}

/// The rows without their positions.
fn rows(site: &Site, options: &str) -> Vec<String> {
    let text = site.run(&format!("relive log {options}")).expect_code(0).text();
    text.lines().map(|row| row.split_once("] ").map_or(row, |(_, rest)| rest).to_owned()).collect()
}

/// What the rows have after their lines.
fn events(site: &Site, options: &str) -> Vec<String> {
    rows(site, options).iter().map(|row| row.split_once(": ").map_or("", |(_, event)| event).to_owned()).collect()
}

fn objects(site: &Site, options: &str) -> Vec<Value> {
    let text = site.run(&format!("relive log --json {options}")).expect_code(0).text();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn position(row: &Value) -> &str {
    row["position"].as_str().unwrap()
}

fn expect_own_output(compiler: &str, levels: &[&str], source: &str) {
    let text = std::fs::read_to_string(format!("{REPOSITORY}/guests/log/{source}")).unwrap();
    let mut options = String::from("T");
    for (number, line) in (1..).zip(text.lines()) {
        match line.split_once(" log: ") {
            Some((_, flags)) if flags.starts_with("--") => write!(options, " {flags}").unwrap(),
            Some((_, names)) => write!(options, " --line '{source}:{number},{names}'").unwrap(),
            None => {}
        }
    }
    for level in levels {
        let (site, output) = recorded(&format!("{compiler} {level}"), source, "./guest 17");
        let listed = events(&site, &options);
        for (index, (row, line)) in listed.iter().zip(output.lines()).enumerate() {
            assert_eq!(row, line, "row {index} with {compiler} {level}");
        }
        assert_eq!(listed.len(), output.lines().count(), "{compiler} {level}");
        // The last line has gone through the language's buffers.
        let last = output.lines().last().unwrap();
        let printed = objects(&site, &format!("T --last 1 --printed '{last}'")).remove(0);
        let line = text.lines().nth(printed["place"]["line"].as_u64().unwrap() as usize - 1).unwrap();
        assert!(printed["kind"] == "print" && line.contains(&last[..6]), "{compiler} {level}: {printed}");
    }
}

#[test]
fn the_rows_equal_the_programs_own_prints_with_gcc() {
    expect_own_output("gcc -g -pthread", &["-O0", "-O2"], "values.c");
}

#[test(full)]
fn with_clang() {
    needs::CLANG.require();
    expect_own_output("clang -g -pthread", &["-O0", "-O2"], "values.c");
}

#[test(full)]
fn with_split_dwarf_and_type_units() {
    expect_own_output("gcc -g -gsplit-dwarf", &["-O0", "-O2", "-O0 -gdwarf-4"], "values.c");
    expect_own_output("g++ -g -fdebug-types-section", &["-O0", "-O0 -gdwarf-4", "-O0 -gsplit-dwarf"], "values.cpp");
}

#[test(full)]
fn a_missing_dwo_file_is_named() {
    let (site, _) = recorded("gcc -g -gsplit-dwarf -pthread", "cases.c", "./guest output");
    let refused = site.run(&format!("rm *.dwo; relive log T --line {}", at("printed"))).expect_code(125);
    expect_message(&refused, &["-gsplit-dwarf", "cases.dwo is missing"]);
}

#[test(full)]
fn why_finds_the_variable_of_each_row() {
    let site = Site::new();
    let lines = [
        "double side[9] = {1, 2, -3}, volume[9], total;",
        "__attribute__((noipa)) int volumes(double *from, double *to, double *sum, int n) { int count = 0;",
        "for (int i = 0; i < n; i++) { double part = from[i] * 0.25;",
        "to[i] = part, *sum += part;",
        "if (part < 0) count += 1; }",
        "return count; } int main(void) { return volumes(side, volume, &total, 3) - 1; }",
    ];
    site.write("rows.c", &lines.join("\n"));
    site.run("gcc -g -O2 rows.c && relive record -q -o T ./a.out").expect_code(0);
    for row in objects(&site, "T --line rows.c:4,part --line rows.c:5,part") {
        let answer = site.json(&format!("relive why --json T --at {} --value part", position(&row)));
        let held = answer["chains"][0]["links"][0]["value"].as_str().unwrap().parse::<f64>().ok();
        assert_eq!(held, row["values"]["part"].as_f64(), "{row}");
    }
}

#[test(full)]
fn printed_sees_copies_in_the_kernel_and_joins_no_files() {
    let site = Site::new();
    site.write("in", "first\nan ERROR\n");
    let copy = "import os; i = os.open('in', 0); os.fstat(i); o = os.open('out', os.O_CREAT | 1); os.read(i, 2); ";
    let copy = format!("{copy}os.copy_file_range(i, o, 8); os.sendfile(o, i, 10, 99); os.close(o)");
    let pieces = "open('a', 'w').write('ERR'); open('b', 'w').write('OR\\n')";
    site.write("copy.py", &format!("{copy}\n{pieces}"));
    site.run("relive record -q -o T /usr/bin/python3 -S copy.py").expect_code(0);
    let texts =
        |site: &Site| objects(site, "T --printed ERROR").iter().map(|it| it["text"].clone()).collect::<Vec<_>>();
    assert_eq!(texts(&site), ["an ERROR"]);
    let unknown = site.run("echo ERROR >>in; relive log T --printed ERROR").expect_code(0);
    assert_eq!(unknown.text(), "");
    expect_message(&unknown, &["\"in\", which has changed"]);
}

#[test(full)]
fn with_cpp() {
    expect_own_output("g++ -g", &["-O0", "-O2"], "values.cpp");
}

#[test(full)]
fn with_rust() {
    expect_own_output("rustc -g --edition 2021", &["", "-O"], "values.rs");
}

#[test(full)]
fn with_go() {
    needs::program("go").require();
    expect_own_output(GO_BUILD, &["-gcflags='-N -l'", ""], "values.go");
}

#[test(full)]
fn with_fortran() {
    needs::program("gfortran").require();
    expect_own_output("gfortran -g", &["-O0", "-O2 -fno-inline"], "values.f90");
}

#[test(full)]
fn an_array_of_fortran_has_its_bounds_at_the_call_and_a_loop_no_further_round() {
    needs::program("gfortran").require();
    let site = Site::new();
    let show = "subroutine show(n, k)\ninteger :: n, k(n)\nm = 0\ndo i = 1, n\nm = m + k(i)\nend do\nprint *, m\nend";
    site.write("p.f90", &format!("{show}\ncall show(2, [4, 5, 6])\nend\n"));
    site.run("gfortran -g p.f90 && relive record -q -o T ./a.out").expect_code(0);
    assert_eq!(
        events(&site, "T --calls show --line p.f90:5,i"),
        ["call show(n = 2, k = [4, 5])", "i = 1", "i = 2", "return from show"]
    );
}

#[test(full)]
fn an_inlined_call_never_has_the_argument_of_the_previous_one() {
    let (site, _) = recorded("gcc -g -O2", "spilled.c", "./guest");
    let rows = objects(&site, "T --calls make");
    assert_eq!(rows.len(), 2);
    for (row, argument) in rows.iter().zip([1920.0, 1080.0]) {
        let shown = &row["values"]["number"];
        assert!(shown == argument || shown == "<optimised out>", "{row}");
    }
}

#[test(full)]
fn a_new_mapping_is_no_write() {
    let site = Site::new();
    let map = "int *cell = mmap((void *)0x200000000, 4096, 3, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);";
    site.write("p.c", &format!("#include <sys/mman.h>\nint main(void) {{ {map} *cell = 7; }}"));
    site.run("gcc -g p.c && relive record -q -o T ./a.out").expect_code(0);
    assert_eq!(events(&site, "T --writes 0x200000000:4"), ["write 0x200000000:4 = 0x7 (was 0x0)"]);
}

#[test(full)]
fn a_class_may_be_described_in_another_unit() {
    let site = Site::new();
    let class = "namespace n { struct Box { virtual ~Box(); int size = 7; }; }";
    site.write("box.cpp", &format!("{class} n::Box::~Box() {{}}"));
    site.write("p.cpp", &format!("{class} thread_local int own; int main() {{ n::Box box; own = 3;\nreturn 0; }}"));
    site.run("g++ -g p.cpp box.cpp && relive record -q -o T ./a.out").expect_code(0);
    let row = objects(&site, "T --line p.cpp:2,box.size,own").remove(0);
    assert_eq!(row["values"], serde_json::json!({ "box.size": 7, "own": 3 }));
    for (name, store) in [("box.size", "stored 7"), ("own", "stored 3")] {
        let chain = site.run(&format!("relive why T --at {} --value {name}", position(&row))).text();
        assert!(chain.contains(store), "{chain}");
    }
}

#[test(full)]
fn a_stripped_go_program_has_lines_and_calls_without_values() {
    needs::program("go").require();
    let (site, output) = recorded(&format!("{GO_BUILD} -ldflags='-s -w'"), "values.go", "./guest 17");
    let line = format!("values.go:{}", line_of("log/values.go", "total += seed"));
    assert_eq!(
        rows(&site, &format!("T --thread 1 --calls mix --line {line}")),
        vec![format!("goroutine 1 main.main() {line}"); 3]
    );
    let first = objects(&site, &format!("T --line {line}")).remove(0);
    assert_eq!(objects(&site, &format!("T --line {line} --thread {}", first["thread"])).first(), Some(&first));
    assert_eq!(rows(&site, "T --calls main.mix").len(), output.matches("main.mix").count());
    expect_message(&site.run(&format!("relive log T --line {line},seed")).expect_code(125), &["go test -c"]);
}

#[test(full)]
fn a_signal_at_a_line_does_not_repeat_its_row() {
    let (site, count) = recorded("gcc -g -pthread", "cases.c", "--level syscall ./guest signals");
    assert_eq!(rows(&site, &format!("T --line {}", at("counted"))).len().to_string(), count.trim());
}

#[test(full)]
fn the_writes_to_a_heap_block_are_those_of_its_life() {
    needs::program("musl-gcc").require();
    let ways = [("gcc", ""), ("gcc", "--level syscall"), ("gcc -static", ""), ("musl-gcc", "")];
    for (compiler, level) in ways {
        let site = recorded(&format!("{compiler} -g -pthread"), "cases.c", &format!("{level} ./guest heap")).0;
        let writes = ["2 (was 1)", "2 (was 2)", "3 (was 2)"].map(|values| format!("write current->value = {values}"));
        assert_eq!(events(&site, "T --writes 'current->value'"), writes, "{compiler} {level}");
        assert!(rows(&site, "T --last 1 --writes 'current->value'")[0].contains(&at("received")), "{compiler} {level}");
    }
}

#[test(full)]
fn positions_bound_the_list_and_lead_to_the_same_values_in_gdb() {
    needs::GDB.require();
    let site = case("locals");
    let line = format!("T --line {},own,later", at("has own"));
    let all = objects(&site, &line);
    let second = position(&all[1]);
    assert_eq!(events(&site, &format!("{line} --from {second} --to {second}")), ["own = 8, later = <not set yet>"]);
    let writes = objects(&site, &format!("T --writes own --to {second}"));
    assert_eq!(writes.iter().map(|row| &row["values"]["own"]).collect::<Vec<_>>(), [4, 8]);
    let debugged =
        site.run(&format!("printf 'starti\\ngoto {second}\\nprint own\\n' | relive replay T --gdb 2>&1")).text();
    assert!(!debugged.contains("does not reach"), "{debugged}");
    assert!(debugged.contains("$1 = 8"), "{debugged}");
}

#[test(full)]
fn a_buffered_line_leads_to_its_print() {
    let site = case("output");
    let printed = format!(r#"thread 0 output() {}: print "line 321 of \u{{1b}}[2J""#, at("printed"));
    let warned = format!(r#"thread 0 output() {}: print "a warning in pieces" to descriptor 2"#, at("warned"));
    assert_eq!(rows(&site, "T --printed warning --printed 'line 321 '"), [printed, warned]);
    let print = objects(&site, "T --printed 'line 321 '").remove(0);
    assert_eq!(
        events(&site, &format!("T --line {},number --last 1 --to {}", at("printed"), position(&print))),
        ["number = 321"]
    );
    let many = site.run("relive log T --printed line").expect_code(0);
    assert_eq!(many.text().matches(": flush \"line").count(), 1000);
    expect_message(&many, &["the rows are their flushes"]);
}

#[test(full)]
fn a_library_is_searched_each_time_it_is_loaded() {
    let plugin = "echo 'int doubled(int n) { return 2 * n; }' >plugin.c; gcc -g -shared -fPIC -o plugin.so plugin.c";
    let (site, _) = recorded(&format!("{plugin}; gcc -g -pthread"), "cases.c", "./guest plugin");
    let round =
        |n| [format!("call doubled(n = {n})"), format!("n = {n}"), format!("return from doubled: result = {}", 2 * n)];
    assert_eq!(events(&site, "T --calls doubled --line plugin.c:1,n"), [round(1), round(2)].concat());
}

#[test(full)]
fn an_intercepted_function_is_listed_at_its_caller() {
    let site = case("locks");
    let all = rows(&site, "T --calls pthread_mutex_lock --calls locks --thread 0.0");
    assert_eq!(all.len(), 4, "{all:?}");
    assert!(
        all[1].starts_with(&format!("thread 0.0 locks() {}: call pthread_mutex_lock(rdi = 0x", at("locked"))),
        "{all:?}"
    );
    assert!(all[3].ends_with("return from locks: result = null"), "{all:?}");
    assert!(rows(&site, "T --calls locks --last 1 --stack")[2].starts_with("    main() cases.c:"));
}

#[test(full)]
fn a_child_is_logged_from_a_pack_without_its_program() {
    let site = case("child");
    site.run("relive pack -q T -o packed && rm -r T guest").expect_code(0);
    let line = format!("packed --line {},number", at("visited"));
    assert_eq!(events(&site, &format!("{line} --process 1")), ["number = 7"]);
    expect_message(&site.run(&format!("relive log {line}")).expect_code(0), &["only process 0"]);
}

#[test(full)]
fn a_trace_that_begins_at_a_snapshot_lists_the_rest() {
    let (site, _) = recorded("gcc -g -pthread", "cases.c", "--level syscall ./guest slow");
    site.run("relive trim -q T --keep-last 1s -o end").expect_code(0);
    let [whole, end] = ["T", "end"].map(|trace| events(&site, &format!("{trace} --calls visit")));
    assert!(whole.ends_with(&end) && (1..whole.len()).contains(&end.len()), "{end:?}");
    expect_message(&site.run("relive log end --calls visit"), &["what happened earlier is not listed"]);
}

#[test(full)]
fn a_rank_is_logged_without_the_others() {
    needs::MPICH.require();
    let site = Site::new();
    let sums = "MPI_Init(0, 0); MPI_Comm_rank(MPI_COMM_WORLD, &own); own += 20;
        MPI_Allreduce(&own, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
        return MPI_Finalize();";
    site.write("sum.c", &format!("#include <mpi.h>\nint own, sum; int main(void) {{ {sums} }}"));
    site.run("mpicc.mpich -g sum.c && relive record -q -o T mpirun.mpich -n 2 ./a.out").expect_code(0);
    let expected = ["thread 0 main() sum.c:3: write sum = 41 (was 0)", "thread 0 main() sum.c:4: own = 21"];
    assert_eq!(rows(&site, "T --rank 1 --writes sum --line sum.c:4,own"), expected);
}

#[test(full)]
fn python_has_the_lines_before_a_print() {
    needs::PYTHON.require();
    let site = Site::new();
    let script =
        "def price(n):\n    if n == 2:\n        return -n\n    return n\nfor n in range(4):\n    cost = price(n)\n";
    site.write("p.py", &format!("{script}    print('cost', cost * 100)\n"));
    site.run("env -u PYTHONUNBUFFERED relive record -q -o T /usr/bin/python3 p.py").expect_code(0);
    let print = objects(&site, "T --printed 'cost -'").remove(0);
    let lines = objects(&site, &format!("T --lines 7 --to {}", position(&print)));
    assert_eq!(lines.iter().map(|row| &row["place"]["line"]).collect::<Vec<_>>(), [5, 6, 1, 2, 3, 6, 7], "{print}");
}

#[test(full)]
fn only_what_exists_can_have_an_empty_list() {
    let site = case("5000");
    let empty = site.run(&format!("relive log T --line {} --calls heap --writes alarms --printed x", at("printed")));
    expect_message(&empty, &["the list is empty"]);
    assert_eq!(empty.expect_code(0).text(), "");
    for (options, message) in [
        ("--calls vsiit".to_owned(), "did you mean \"visit\"?"),
        ("--calls memcmp".to_owned(), "at run time"),
        ("--line case.c:3".to_owned(), "did you mean \"cases.c\"?"),
        ("--line cases.c:3".to_owned(), "has no code; did you mean line"),
        (format!("--line {},numbr", at("visited")), "did you mean \"number\"?"),
        (format!("--line {},argc", at("visited")), "no variable \"argc\" is in scope"),
        (format!("--line {},current.size", at("visited")), "no part `.size`"),
        ("--writes alarm_".to_owned(), "did you mean \"alarms\"?"),
        ("--writes current.value".to_owned(), "0x10 is not mapped"),
        ("--calls visit --thread 0.1".to_owned(), "no thread"),
        ("--calls visit --from 99999999:1".to_owned(), "no position"),
        ("--lines 3".to_owned(), "needs CPython"),
    ] {
        expect_message(&site.run(&format!("relive log T {options}")).expect_code(125), &[message]);
    }
    let closed = site.run("(relive log T --calls visit; echo $? >&2) | head -n 1");
    assert_eq!((closed.text().lines().count(), closed.stderr.trim()), (1, "0"));
}
