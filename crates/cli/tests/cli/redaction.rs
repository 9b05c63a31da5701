//! Tests that `--redact-env` keeps the checks of a replay's output, except for the bytes of the redacted values.

use relive_testing::site::{Site, expect_message, messages};
use relive_trace::manifest::Manifest;

const TOKEN: &str = "hunter2-hunter2-hunter2";

fn site() -> Site {
    Site::new().with_variable("API_TOKEN", TOKEN).with_variable("HAS_TOKEN", "1")
}

/// Makes the replays of `trace` print something else, as an unrecorded input or a data race would.
fn change_word(site: &Site, trace: &str) {
    let mut manifest = Manifest::read(&site.path(trace)).unwrap();
    manifest.environment.iter_mut().find(|(name, _)| name.0 == "WORD").unwrap().1 = "new".into();
    manifest.write(&site.path(trace)).unwrap();
}

#[test(full)]
fn other_output_is_a_divergence_although_variables_are_redacted() {
    let site = site();
    for (name, script) in [("shown", "echo $API_TOKEN $WORD"), ("stored", "echo $WORD >file"), ("unread", "echo $WORD")]
    {
        site.run(&format!("WORD=old relive record --redact-env '*TOKEN*' -o {name} sh -c '{script}'")).expect_code(0);
        site.run(&format!("relive replay {name}")).expect_code(0);
        change_word(&site, name);
        let replayed = site.run(&format!("relive replay {name}")).expect_code(125);
        expect_message(&replayed, &["diverged", "its output differs from the recording"]);
    }
}

#[test]
fn a_difference_in_one_thread_is_not_blamed_on_a_race() {
    let site = site();
    site.run("WORD=old relive record --level sync -o T sh -c 'echo $WORD'").expect_code(0);
    change_word(&site, "T");
    let replayed = site.run("relive replay T").expect_code(125);
    assert_eq!(messages(&replayed)[1], "likely cause: unknown", "{}", replayed.stderr);
    expect_message(&replayed, &["to report this", "relive pack"]);
}

#[test]
fn values_may_be_anywhere_in_the_output() {
    let site = site();
    site.write("input", &format!("1 and {TOKEN} from a file\n"));
    // printf flushes after 4096 bytes, in the middle of the second token.
    let script =
        "cat input; /usr/bin/printf '%s %s%4060s%s\\n' $HAS_TOKEN $API_TOKEN . $API_TOKEN; seq 200; env | grep API_";
    site.write("script", script);
    for level in ["sync", "syscall"] {
        let line = format!("relive record --level {level} --redact-env '*TOKEN*' -o {level} sh script | cat");
        site.run(&line).expect_code(0);
        let replayed = site.run(&format!("relive replay {level}")).expect_code(0);
        assert_eq!(replayed.stderr, "");
        assert!(replayed.text().contains(&format!(".{}\n1\n2\n", "x".repeat(TOKEN.len()))), "{}", replayed.text());
    }
}

#[test]
fn output_that_is_computed_from_a_value_is_reported_and_can_be_allowed() {
    let site = site();
    site.write(
        "computes.c",
        "#include <stdio.h>\n#include <stdlib.h>\nint main() { char t[] = {*getenv(\"API_TOKEN\") + 1, 0}; puts(t); }",
    );
    site.run("gcc -w -o computes computes.c && relive record --redact-env API_TOKEN -o T ./computes").expect_code(0);
    let replayed = site.run("relive replay T").expect_code(125);
    expect_message(&replayed, &["likely cause: unknown", "redacted value of API_TOKEN"]);
    expect_message(&replayed, &["relive replay --allow-other-data"]);
    assert_eq!(site.run("relive replay --allow-other-data T").expect_code(0).text(), "y\n");
}
