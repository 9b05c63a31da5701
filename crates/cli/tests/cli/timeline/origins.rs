//! A report has the user's lines wherever the project lives, and of a dependency only the function that those call.

use super::expect_parts;
use crate::languages::GO_BUILD;
use relive_testing::needs;
use relive_testing::site::Site;

#[test(full)]
fn a_project_in_usr_src_has_its_lines() {
    let site = Site::new();
    site.write(
        "p.cpp",
        "#include <mutex>\n#include <thread>\nstd::mutex m;\nvoid take() { m.lock(); }\n\
        int main() { m.lock(); std::thread(take).join(); }",
    );
    site.run("c++ -g -pthread -fdebug-prefix-map=\"$PWD\"=/usr/src/app -o p p.cpp").expect_code(0);
    let report = site.run("relive hunt -n 1 -o T ./p 2>&1").expect_code(66).text();
    expect_parts(&report, &["at take() p.cpp:4", "at main() p.cpp:5"]);
}

#[test(full)]
fn a_go_module_in_usr_src_is_told_from_what_it_has_vendored() {
    needs::program("go").require();
    let site = Site::new();
    site.run("mkdir -p tmp vendor/example.com/lib").expect_code(0);
    site.write("go.mod", "module app\ngo 1.19\nrequire example.com/lib v1.0.0\n");
    site.write("vendor/modules.txt", "# example.com/lib v1.0.0\n## explicit\nexample.com/lib\n");
    site.write(
        "vendor/example.com/lib/lib.go",
        "package lib\nimport \"sync\"\nvar m sync.Mutex\nfunc inner() { m.Lock() }\nfunc Take() { inner() }\n",
    );
    site.write("p.go", "package main\nimport \"example.com/lib\"\nfunc main() {\nlib.Take()\nlib.Take()\n}\n");
    let flags = "-buildvcs=false -mod=vendor -gcflags=\".='-trimpath=$PWD=>/usr/src/app'\"";
    // Go ignores a `go.mod` in the temporary folder itself.
    site.run(&format!("TMPDIR=\"$PWD/tmp\" {GO_BUILD} {flags} -o p .")).expect_code(0);
    site.run("relive record -o T ./p").expect_code(2);
    let report = site.run("relive locks T").expect_code(66).text();
    expect_parts(&report, &["lib.Take() lib.go:5", "main.main() p.go:5", "main.main() p.go:4"]);
    assert!(!report.contains("inner"), "{report}");
}
