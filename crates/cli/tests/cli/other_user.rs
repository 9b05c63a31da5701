//! Tests programs that switch to another user. The programs that they then start are recorded, although that user can
//! read neither the trace nor the recorder's own files.
//!
//! These tests must run as root.

use crate::RELIVE;
use relive_testing::guest::guest;
use relive_testing::needs;
use relive_testing::timed::{Ended, run};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(100);

/// A world-accessible directory with a world-executable program, and two things that only root may read: the file
/// `secret` and the cache that holds the recorder's own files.
struct Fixture {
    folder: tempfile::TempDir,
    program: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        needs::ROOT.require();
        let folder = tempfile::tempdir().expect("a folder");
        let set = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).expect("its mode");
        set(folder.path(), 0o755);
        let program = guest(folder.path(), "other_user");
        set(&program, 0o755);
        let secret = folder.path().join("secret");
        fs::write(&secret, "secret").expect("a file");
        set(&secret, 0o600);
        let cache = folder.path().join("cache");
        fs::create_dir(&cache).expect("a folder");
        set(&cache, 0o700);
        Self { folder, program }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).to_str().expect("UTF-8").to_owned()
    }

    fn relive(&self, arguments: &[&str]) -> Ended {
        run(Command::new(RELIVE).args(arguments).env("XDG_CACHE_HOME", self.path("cache")), LIMIT)
    }

    /// Records the program with the `record` options `options`, the command prefix `wrapper` and the extra arguments
    /// `more`.
    fn record(&self, options: &[&str], wrapper: &[&str], more: &[&str]) -> Ended {
        let (trace, program, secret) = (self.path("trace"), self.path("other_user"), self.path("secret"));
        assert!(self.program.exists());
        let whole = [&["record", "-q"], options, &["-o", &trace, "--"], wrapper, &[&program, &secret], more].concat();
        self.relive(&whole)
    }

    fn replays_as(&self, recorded: &Ended) {
        for _ in 0..2 {
            let replayed = self.relive(&["replay", &self.path("trace")]);
            assert_eq!(replayed.text(), recorded.text(), "{}\n{}", replayed.line, replayed.stderr);
            assert_eq!((replayed.code, replayed.stderr.as_str()), (recorded.code, ""), "{}", replayed.line);
        }
    }
}

const ENVIRONMENT: &[&str] = &[];
const AS_OTHER_USER: &[&str] = &["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];

#[test(full)]
fn children_of_another_user_are_recorded_however_they_are_started() {
    let fixture = Fixture::new();
    let recorded = fixture.record(ENVIRONMENT, &[], &[]).expect_code(7);
    assert_eq!(recorded.stderr, "", "{}", recorded.line);
    let text = recorded.text();
    for what in ["fork", "fork of a fork", "execve", "shell", "shell_exec", "raw", "execveat", "posix_spawn", "system"]
    {
        let prefix = format!("{what}: user 65534 group 65534 secret Permission denied drawn ");
        assert!(
            text.lines().any(|line| line.starts_with(&prefix) && line.ends_with("preload unset")),
            "{what}\n{text}"
        );
    }
    // Any unrecorded process would show in the replay, since it would run as root and get other random bytes.
    fixture.replays_as(&recorded);
    let packed = fixture.path("packed");
    let said = fixture.relive(&["pack", &fixture.path("trace"), "-o", &packed]).expect_code(0);
    assert!(!said.stderr.contains("not recorded"), "{}", said.stderr);
}

#[test(full)]
fn a_program_that_is_only_started_by_another_user_is_recorded() {
    let fixture = Fixture::new();
    let recorded = fixture.record(ENVIRONMENT, AS_OTHER_USER, &["started"]).expect_code(7);
    assert_eq!(recorded.stderr, "", "{}", recorded.line);
    assert!(recorded.text().starts_with("started: user 65534"), "{}", recorded.text());
    fixture.replays_as(&recorded);
}

/// The lines of relive's stderr, without process numbers.
fn said(recorded: &Ended) -> Vec<String> {
    let lines = recorded.stderr.lines().map(|line| {
        let (wrapper, rest) = line.split_once("process ").unwrap_or(("", line));
        format!("{wrapper}{}", rest.trim_start_matches(|c: char| c.is_ascii_digit()))
    });
    lines.collect()
}

#[test(full)]
fn an_unrecordable_program_is_reported_and_the_rest_replays_to_the_end() {
    needs::NAMESPACES.require();
    let fixture = Fixture::new();
    let program = fixture.path("other_user");
    let cases: [(&[&str], String); 2] = [
        // In another network namespace the recorder's socket cannot be reached by name.
        (
            &["unshare", "-n", "setpriv", "--reuid=65534", "--clear-groups"],
            "user 65534 can't open the recorder's files".to_owned(),
        ),
        (
            &["setpriv", "--euid=65534", "--clear-groups"],
            "real and effective user or group differ, so preloading is switched off".to_owned(),
        ),
    ];
    for (wrapper, why) in cases {
        let recorded = fixture.record(ENVIRONMENT, wrapper, &["alone"]).expect_code(7);
        assert_eq!(said(&recorded), [format!("relive: : {program} is not recorded: {why}")], "{}", recorded.line);
        assert!(recorded.text().ends_with("preload unset\n"), "{}", recorded.text());
        let replayed = fixture.relive(&["replay", &fixture.path("trace")]).expect_code(7);
        // The replay must not run the program with the rights of the replaying user.
        assert_eq!(said(&replayed), [format!("relive: : {program} was not recorded and is not started")]);
        assert_eq!(replayed.text(), "", "{}", replayed.line);
        fs::remove_dir_all(fixture.path("trace")).expect("the trace");
    }
}

#[test(full)]
fn a_parent_that_waits_for_an_unrecorded_child_continues_in_replay() {
    let fixture = Fixture::new();
    let (program, secret) = (fixture.path("other_user"), fixture.path("secret"));
    let script = "setpriv --euid=65534 --clear-groups $0 $1 child; echo $? $(head -c 1000 /dev/urandom | cksum)";
    let trace = fixture.path("trace");
    let record = ["record", "-q", "-o", &trace, "--", "sh", "-c", script, &program, &secret];
    let recorded = fixture.relive(&record).expect_code(0);
    let (text, first) = (recorded.text(), "child: user 65534 group 0 secret Permission denied");
    let (child, rest) = text.split_once('\n').expect("two lines");
    assert!(child.starts_with(first) && rest.starts_with("7 "), "{text}");
    let replayed = fixture.relive(&["replay", &trace]).expect_code(0);
    assert_eq!(said(&replayed), [format!("relive: : {program} was not recorded and is not started")]);
    assert_eq!(replayed.text(), rest);
    // In a race analysis, the end of a process is reported before it happens.
    let analysed = fixture.relive(&["races", "-q", &trace]).expect_code(125);
    assert!(analysed.text().contains("other_user"), "{}", analysed.text());
    assert!(!analysed.text().contains("diverged from its recording"), "{}", analysed.text());
}

#[test(full)]
fn order_only_records_another_users_forks_but_not_their_execs() {
    let fixture = Fixture::new();
    let recorded = fixture.record(&["--order-only"], &[], &[]).expect_code(7);
    let line = "relive: : the program that it starts is not recorded: user 65534 can't open the recorder's files";
    // Raw system calls bypass the interceptors, so they get no line.
    assert_eq!(said(&recorded), [line; 5], "{}", recorded.line);
    // With `--order-only`, recorded programs see `LD_PRELOAD` and unrecorded ones do not.
    let seen = |line: &&str| line.ends_with("preload set");
    let text = recorded.text();
    let seen: Vec<_> = text.lines().filter(seen).filter_map(|line| line.split(':').next()).collect();
    assert_eq!(seen, ["before", "after", "fork", "fork of a fork"], "{text}");
    // The guest prints random numbers.
    let replayed = fixture.relive(&["replay", "--allow-other-data", &fixture.path("trace")]).expect_code(7);
    assert_eq!(replayed.stderr.trim_end(), relive_testing::RUNS_AGAIN, "{}", replayed.line);
    assert_eq!(replayed.text().lines().count(), recorded.text().lines().count(), "{}", replayed.text());
}

/// Varnish does this: it compiles its configuration into a library, loads it as another user, and deletes it on exit.
#[test(full)]
fn binaries_built_for_another_user_and_deleted_are_saved_in_the_trace() {
    const MADE: &str = "#include <stdio.h>\nint main(void) { puts(\"a made program\"); return 3; }\n";
    const LIBRARY: &str = "int answer(void) { return 42; }\n";
    const LOADS: &str = "#include <dlfcn.h>\n#include <stdio.h>\n#include <unistd.h>\n\
        int main(int argc, char **argv) {\n\
            if (argc != 2 || setuid(65534) != 0) return 1;\n\
            void *library = dlopen(argv[1], RTLD_NOW);\n\
            int (*answer)(void) = library ? (int (*)(void))dlsym(library, \"answer\") : 0;\n\
            if (!answer) return 2;\n\
            printf(\"%d\\n\", answer());\n\
            return 0;\n\
        }\n";
    let fixture = Fixture::new();
    for (name, text) in [("made.c", MADE), ("answer.c", LIBRARY), ("loads.c", LOADS)] {
        fs::write(fixture.path(name), text).expect("a source");
    }
    let script = format!(
        "cd {}; cc -o made made.c; cc -shared -fPIC -o answer.so answer.c; cc -o loads loads.c\n\
         echo '#!/bin/sh\necho a script' > script; chmod 755 made answer.so script\n\
         {other} ./made; echo $?; {other} ./script; ./loads ./answer.so; rm made answer.so loads script",
        fixture.folder.path().display(),
        other = AS_OTHER_USER.join(" ")
    );
    let trace = fixture.path("trace");
    let record = ["record", "-q", "-o", &trace, "--", "sh", "-c", &script];
    let recorded = fixture.relive(&record).expect_code(0);
    assert_eq!(recorded.text(), "a made program\n3\na script\n42\n");
    fixture.replays_as(&recorded);
}

#[test(full)]
fn a_user_without_a_home_gets_a_private_cache_in_tmpdir() {
    let fixture = Fixture::new();
    let (trace, cache) = (fixture.path("trace"), fixture.path("relive-cache-0"));
    let with = |home: &[(&str, &str)], arguments: &[&str]| {
        run(
            Command::new(RELIVE).args(arguments).env_clear().envs(home.iter().copied()).env("TMPDIR", fixture.path("")),
            LIMIT,
        )
    };
    let recorded = with(&[], &["record", "-o", &trace, "/bin/date", "+%N"]).expect_code(0);
    assert_eq!(with(&[("HOME", "/proc")], &["replay", &trace]).expect_code(0).text(), recorded.text());
    for (owner, mode) in [(0, 0o777), (65534, 0o700)] {
        std::os::unix::fs::chown(&cache, Some(owner), None).expect("its owner");
        fs::set_permissions(&cache, Permissions::from_mode(mode)).expect("its mode");
        let refused = with(&[], &["replay", &trace]).expect_code(125);
        assert!(refused.stderr.contains("as the cache: others can change it"), "{}", refused.stderr);
    }
}

#[test(full)]
fn a_set_uid_program_that_ran_without_its_privileges_does_not_get_them_in_replay() {
    let fixture = Fixture::new();
    let setup = "mkdir -m 777 open && cp /bin/touch . && chown 65534 touch && chmod 4755 touch";
    run(Command::new("sh").args(["-c", setup]).current_dir(&fixture.folder), LIMIT).expect_code(0);
    let [trace, touch, file] = ["trace", "touch", "open/file"].map(|name| fixture.path(name));
    let recorded = fixture.relive(&["record", "-o", &trace, "setpriv", "--no-new-privs", &touch, &file]).expect_code(0);
    fs::remove_file(&file).expect("the recording has made the file");
    fixture.replays_as(&recorded);
    assert!(!Path::new(&file).exists(), "the replay ran the program for real");
}
