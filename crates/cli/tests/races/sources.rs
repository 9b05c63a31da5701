//! One trace has one verdict, whatever happens to the program's source. The programs are in `guests/sources`.

use relive_testing::needs;
use relive_testing::site::Site;
use serde_json::Value;

/// Ways to change the source file `$S`, whose original is `$O`.
const EDITS: [&str; 5] = [
    "(echo; cat $O) >$S",
    "sed 's/^    /\\t/' $O >$S",
    "(cat $O; echo '/* no offence meant */') >$S",
    "sed 's/RELAXED/ACQ_REL/; s/RELEASE/RELAXED/' $O >$S; touch -d yesterday $S",
    "rm $S",
];
const PROGRAMS: [(&str, &[&str]); 2] = [("published.c", &[]), ("relaxed.c", &["certain guest"])];

/// All variants in the long tier, and otherwise the first.
fn variants<T>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    all.into_iter().take(if relive_testing::long() { usize::MAX } else { 1 })
}

/// Runs `build` on a copy of the guests, and records the result into `T`.
fn recorded(build: &str) -> Site {
    let site = Site::new();
    site.run(&format!("cp -r \"$GUESTS\"/sources/* . && {build} && relive record --level serial -o T ./a.out"))
        .expect_code(0);
    site
}

fn edit(site: &Site, source: &str, how: &str) {
    site.run(&format!("S={source}; O=original; cp \"$GUESTS\"/sources/$S $O; {how}")).expect_code(0);
}

/// Expects these classes and variables, and the exit status that goes with them. Returns the reasons.
#[track_caller]
fn expect(site: &Site, trace: &str, expected: &[&str]) -> String {
    let ended = site.run(&format!("relive races -q --format json {trace}"));
    let report: Value = serde_json::from_slice(&ended.stdout).expect(&ended.stderr);
    let races = report["races"].as_array().unwrap();
    let name = |race: &Value| {
        let variable = race["object"]["name"].as_str().unwrap_or_default().split('[').next().unwrap();
        format!("{} {variable}", race["certainty"].as_str().unwrap().trim_end_matches("-atomic"))
    };
    let mut found: Vec<String> = races.iter().map(name).collect();
    found.sort();
    found.dedup();
    assert_eq!(found, expected, "{report}");
    ended.expect_code(match expected {
        [] => 0,
        _ if expected.iter().any(|race| race.starts_with("certain")) => 66,
        _ => 125,
    });
    races.iter().filter_map(|race| race["reason"].as_str()).collect()
}

#[test(full)]
fn an_edit_after_the_first_analysis_changes_nothing() {
    for (source, races) in PROGRAMS {
        let site = recorded(&format!("gcc -g -O1 {source}"));
        site.run("md5sum T/* >sums").expect_code(0);
        expect(&site, "T", races);
        for how in variants(EDITS) {
            edit(&site, source, how);
            expect(&site, "T", races);
        }
        if relive_testing::long() {
            site.run("rm a.out").expect_code(0);
            expect(&site, "T", races);
        }
        site.run("md5sum -c sums").expect_code(0);
    }
}

#[test(full)]
fn an_edit_before_it_leaves_possible_races_with_the_reason() {
    for (source, races) in
        [("published.c", &["possible letter", "possible posted"][..]), ("relaxed.c", &["possible guest"])]
    {
        let site = recorded(&format!("gcc -g -O1 {source}"));
        // The first of these edits leaves the positions and the modification time plausible.
        for how in variants([3, 0, 1, 2, 4].map(|index| EDITS[index])) {
            edit(&site, source, how);
            let why = if how.starts_with("rm") { "is missing" } else { "has changed since the build" };
            assert!(expect(&site, "T", races).contains(&format!("{source} {why}")), "{how}");
        }
    }
}

#[test(full)]
fn the_line_table_shows_an_edit_between_compiling_and_linking() {
    let site = recorded("gcc -g -O1 -c published.c && sed -i 1d published.c && gcc published.o");
    let text = site.run("relive races T").text();
    assert!(text.starts_with("undecided; 2 possible"), "{text}");
    assert!(text.contains("possible: both accesses may be atomic") && !text.contains(" | "), "{text}");
}

#[test(full)]
fn a_checksum_recognises_restored_source() {
    needs::CLANG.require();
    let site = recorded("clang -gdwarf-5 -O1 published.c");
    edit(&site, "published.c", EDITS[3]);
    expect(&site, "T", &["possible letter", "possible posted"]);
    edit(&site, "published.c", "cp $O $S");
    expect(&site, "T", &[]);
}

#[test(full)]
fn a_race_that_no_source_could_explain_stands() {
    let site = recorded("gcc -g -O1 -fno-builtin mixed.c && rm mixed.c");
    let ended = site.run("relive races -q T");
    let text = ended.text();
    assert!(text.starts_with("1 data race") && text.contains("; 2 possible"), "{text}");
    assert!(text.lines().any(|line| line.starts_with("#1 ") && line.contains("scrap")), "{text}");
    assert!(text.contains("  certain: "), "{text}");
    ended.expect_code(66);
}

#[test(full)]
fn a_pack_needs_no_source_even_if_the_trace_was_never_analysed() {
    for (source, races) in variants(PROGRAMS) {
        let site = recorded(&format!("gcc -g -O1 {source}"));
        site.run(&format!("relive pack -o first T && rm a.out && relive pack -o second T && rm {source}"))
            .expect_code(0);
        site.run("relive unpack first U && relive pack -o third U && relive unpack second V && relive unpack third W")
            .expect_code(0);
        for trace in variants(["W", "V", "U"]) {
            expect(&site, trace, races);
        }
    }
}

#[test(full)]
fn facts_that_are_damaged_or_cannot_be_saved_do_not_stop_an_analysis() {
    let site = recorded("gcc -g -O1 relaxed.c");
    // Unlike a lack of permission, a folder in the file's place stops root too.
    for damage in variants(["echo '{' >T/sources.json", "rm T/sources.json; mkdir T/sources.json"]) {
        site.run(damage).expect_code(0);
        expect(&site, "T", &["certain guest"]);
    }
}

#[test(full)]
fn fences_in_a_header_order_relaxed_operations() {
    for flags in variants(["-O2 -DFUNCTIONS", "-O2", "-O0 -DFUNCTIONS"]) {
        expect(&recorded(&format!("gcc -g {flags} -Iinclude fenced.c")), "T", &[]);
    }
    let beside =
        "mv include/port.h . && sed -i 's/before_publishing/write_barrier/' port.h fenced.c && gcc -g -O2 fenced.c";
    expect(&recorded(beside), "T", &[]);
    let unused = recorded("sed -i '/ing();/d' fenced.c && gcc -g -O2 -Iinclude fenced.c");
    expect(&unused, "T", &["certain parcel"]);
    let by_macro = "sed -i -e '/ing();/d' -e '$a #include LIBRARY_H' fenced.c";
    let by_macro = recorded(&format!("{by_macro} && gcc -g -O2 -Iinclude '-DLIBRARY_H=<errno.h>' fenced.c"));
    expect(&by_macro, "T", &["certain parcel"]);
    let lost = recorded("gcc -g -O2 -Iinclude fenced.c && rm -r include");
    assert!(expect(&lost, "T", &["possible parcel"]).contains("port.h"));
}

#[test(full)]
fn the_orders_of_cpp_and_rust_come_from_the_source_too() {
    needs::CLANG.require();
    for (build, variable) in variants([
        ("clang++ -g -O2 relaxed.cpp", "guest"),
        ("g++ -g -O2 relaxed.cpp", "guest"),
        ("rustc -g -O -o a.out relaxed.rs", "relaxed::GUEST"),
    ]) {
        let site = recorded(build);
        expect(&site, "T", &[&format!("certain {variable}")]);
        site.run("rm relaxed.* T/sources.json").expect_code(0);
        expect(&site, "T", &[&format!("possible {variable}")]);
    }
}
