//! The files that users bring to `relive races`, and those that they take to other tools.

use super::{build_tally, races};
use relive_testing::sandbox::Sandbox;
use serde_json::{Value, json};

#[test(full)]
fn rule_files_from_other_editors_work() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.relive(["record", "-q", "--", "./tally"]);
    for (option, kind) in [("--suppressions", "Race"), ("--annotations", "BENIGN")] {
        let write = |rules: String| {
            std::fs::write(sandbox.path("known"), [b"\xEF\xBB\xBF# d\xE9j\xE0 vu\r", rules.as_bytes()].concat())
                .unwrap();
        };
        write(format!("{kind}:\r"));
        assert!(races(&sandbox.relive(["races", "-q", option, "known"])).starts_with("1 data race\n"));
        write(format!("{kind}:\r{kind}: ^calls$ # need not be exact\r"));
        let hidden = sandbox.relive(["races", "-q", "--format", "sarif", option, "known"]);
        assert_eq!(hidden.status, Some(0), "{hidden:?}");
        assert_eq!(serde_json::from_str::<Value>(&hidden.stdout).unwrap()["runs"][0]["results"], json!([]));
    }
}

const TABLE: &str = "#include <pthread.h>
int table[4];
void *count(void *unused) { table[3]++; return 0; }
int main(void) { pthread_t other; pthread_create(&other, 0, count, 0); count(0); pthread_join(other, 0); }
";

#[test(full)]
fn sarif_paths_are_relative_to_the_repository_wherever_the_build_is() {
    let sandbox = Sandbox::new();
    sandbox.shell("mkdir -p project/.git project/src project/build outside; ln -s project link");
    std::fs::write(sandbox.path("project/src/table.c"), TABLE).unwrap();
    for (folder, source) in [("link/build", "../src"), ("outside", "../link/src")] {
        let built = sandbox.shell(&format!("cd {folder}; cc -g -pthread {source}/table.c"));
        assert_eq!(built.status, Some(0), "{built:?}");
        let found = sandbox.shell(&format!("cd {folder}; \"$RELIVE\" races -q --live --format sarif -- ./a.out"));
        let result = &serde_json::from_str::<Value>(races(&found)).unwrap()["runs"][0]["results"][0];
        let artifact = &result["locations"][0]["physicalLocation"]["artifactLocation"];
        assert_eq!(artifact, &json!({ "uri": "src/table.c", "uriBaseId": "SRCROOT" }), "{folder}");
        assert!(result["message"]["text"].as_str().unwrap().contains("table\\[3\\]"), "{result}");
    }
}
