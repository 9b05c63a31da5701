//! Plants made-up secrets around a failing test, lets the GitHub action pack it, and searches every byte that leaves the job.

use relive_testing::needs;
use relive_testing::site::Site;
use relive_trace::compressed::{Contents, SUFFIX};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Read;
use std::path::Path;

/// Each `@NAME@` is a secret.
const PLANTED: &str = r#"
export UNREAD=@unread@ PRINTED=@printed@ BY_BYTES=@by_bytes@ THROUGH_FILE=@through_file@ POSITIONAL=@positional@
export API_TOKEN=@token@ npm_config_token=@npm@ MYSQL_PWD=@mysql@ ENCODED_TOKEN=@encoded@ TURNED_TOKEN=@turned@
export DATABASE_URL=postgres://app:@url@@db.invalid/app JAVA_OPTS='-Xss1m -Dtrust.password=@option@'
export DEPLOY="-----BEGIN PRIVATE KEY-----
@pem@@pem@@pem@
-----END PRIVATE KEY-----"
echo DB_PASSWORD=@dotenv@ >.env
echo 'use ghp_@form@@form@ to log in' >public.txt
echo 'CHILD_ONLY=@child@ printenv CHILD_ONLY' >child.sh
(
    umask 077
    echo 'machine db.invalid login me password @netrc@' >.netrc
    echo @private@ >private.txt; echo @mapped@ >mapped.dat; echo @copied@ >copied.dat
    echo @deleted@ >deleted.dat; echo @stdin@ >stdin.txt
)
ARGUMENTS='--password @argument@ --url=https://me:@in_url@@host.invalid/'
"#;
const NAMES: &str = "unread printed by_bytes through_file positional token npm mysql encoded turned url option pem dotenv form \
                     child netrc private mapped copied deleted stdin argument in_url";

/// No two secrets have a part in common, so that none is blanked for the sake of another.
fn secret(name: &str) -> String {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// The files under `folder` that have `text` in their name or their uncompressed contents.
pub(super) fn files_with(folder: &Path, text: &str) -> Vec<String> {
    files(folder).into_iter().filter(|(_, bytes)| has(bytes, text)).map(|(name, _)| name).collect()
}

fn has(bytes: &[u8], text: &str) -> bool {
    aho_corasick::AhoCorasick::new([text]).unwrap().is_match(bytes)
}

fn files(folder: &Path) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in folder.read_dir().unwrap().map(Result::unwrap) {
        let (kind, name) = (entry.file_type().unwrap(), entry.path().display().to_string());
        if kind.is_dir() {
            found.extend(files(&entry.path()));
        } else if kind.is_file() && !name.ends_with(SUFFIX) {
            let mut bytes = name.clone().into_bytes();
            Contents::open(&entry.path()).unwrap().read_to_end(&mut bytes).unwrap();
            found.push((name, bytes));
        }
    }
    found
}

/// Runs `command` in the action's mode `keep-failed`. It must fail with `status`, and its replay too.
fn check(build: &str, command: &str, status: i32) {
    let site = Site::new();
    let planted =
        NAMES.split(' ').fold(PLANTED.to_owned(), |script, name| script.replace(&format!("@{name}@"), &secret(name)));
    site.write("planted.sh", &planted);
    site.run(&format!("mkdir runner out && cp \"$GUESTS\"/secrets/* . && chmod go+r * && {build}")).expect_code(0);
    let action = format!(
        "umask 022; . ./planted.sh; RELIVE_HUNT_COMMAND=\"exec >printed 2>&1; {command} $ARGUMENTS \\$POSITIONAL <stdin.txt || {{ rm deleted.dat; exit 9; }}\" \
         RELIVE_HUNT_OPTIONS= RELIVE_HUNT_CPU= RUNNER_TEMP=$PWD/runner GITHUB_OUTPUT=$PWD/out/outputs \
         GITHUB_STEP_SUMMARY=$PWD/out/summary bash \"$REPOSITORY\"/.github/actions/hunt/keep-failed.sh >out/log 2>&1"
    );
    site.run(&action).expect_code(9);
    let summary = site.run("cat out/log out/summary").text();
    assert!(summary.contains("the result replays as recorded"), "{summary}");
    assert!(has(&std::fs::read(site.path("printed")).unwrap(), &secret("copied")), "the test has used the secrets");
    site.run(". out/outputs; cp -r \"$folder\" out/results; relive unpack out/results/*.relive out/pack")
        .expect_code(0);
    site.run("relive core out/pack -o out/core").expect_code(0);
    site.run("relive replay out/pack >out/replayed 2>&1").expect_code(status);
    site.run("grep 'the sum is wrong' out/replayed").expect_code(0);
    let mut texts: Vec<(&str, String)> = NAMES.split(' ').map(|name| (name, secret(name))).collect();
    texts.push(("reversed", secret("turned").chars().rev().collect()));
    texts.push((
        "base64",
        site.run(&format!("printf {} | base64 | cut -c 1-20 | tr -d '\\n'", secret("encoded"))).text(),
    ));
    let search = aho_corasick::AhoCorasick::new(texts.iter().map(|(_, text)| text)).unwrap();
    let mut leaks = std::collections::BTreeSet::new();
    for (file, bytes) in files(&site.path("out")) {
        for found in search.find_iter(&bytes) {
            let before = bytes[found.start().saturating_sub(40)..found.start()].escape_ascii();
            leaks.insert(format!("{} in {file}, after {before}", texts[found.pattern().as_usize()].0));
        }
    }
    assert!(leaks.is_empty(), "{leaks:#?}\n{summary}");
}

#[test]
fn no_secret_leaves_a_test_in_c() {
    check("cc -g -o suite suite.c", "\\$RELIVE_WRAPPER ./suite", 134);
}

#[test(full)]
fn no_secret_leaves_a_test_in_shell() {
    check("true", "\\$RELIVE_WRAPPER sh suite.sh", 1);
}

#[test(full)]
fn no_secret_leaves_pytest() {
    needs::program("pytest").require();
    let options =
        "def pytest_addoption(parser): [parser.addoption(name) for name in ['--password', '--url', '--word']]";
    check(
        &format!("echo \"{options}\" >conftest.py"),
        "\\$RELIVE_WRAPPER sh -c 'pytest -svv \\$0 \\$1 \\$2 --word \\$3'",
        1,
    );
}

#[test(full)]
fn no_secret_leaves_go_test() {
    needs::program("go").require();
    check(
        "echo 'module suite' >go.mod; rm suite.c",
        "TMPDIR=$PWD/runner GOCACHE=$PWD/go go test -vet=off -exec \\$RELIVE_WRAPPER . -args words",
        1,
    );
}

#[test(full)]
fn no_secret_leaves_node() {
    needs::program("node").require();
    check("true", "\\$RELIVE_WRAPPER node suite.js", 1);
}
