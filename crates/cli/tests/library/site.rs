//! Sites in which programs are recorded at the library level, and replayed.

use relive_testing::site::{Site, expect_message};
use relive_testing::timed::Ended;

/// A site in which `./program` is the Rust program with this name, and `$RECORD T …` records into `T`.
pub(crate) fn with_rust(program: &str) -> Site {
    let site = Site::new().with_variable("RECORD", "relive record --level library -o");
    std::os::unix::fs::symlink(std::env::current_exe().expect("this binary"), site.path("program")).expect("a link");
    site.with_variable("RELIVE_PROGRAM", program)
}

/// A site in which `./objects` is built from `guests/library/objects.c`.
pub(crate) fn with_c(flags: &str) -> Site {
    let site = with_rust("");
    let sources = "-I \"$REPOSITORY\"/crates/sync/include \"$GUESTS\"/library/objects.c";
    site.run(&format!("cc -g -Wall -Wextra -Werror -pthread {flags} -o objects {sources}")).expect_code(0);
    site
}

/// What the tests do with the trace `T` of a site.
pub(crate) trait Recorder {
    /// Records `command` into a new `T`.
    fn record(&self, command: &str) -> Ended;
    /// Replays `T` several times, and expects the recorded output and status each time.
    fn expect_replays(&self, recorded: &Ended, count: usize) -> Ended;
    /// Expects that `command` replays five times, and that another recording prints something else.
    fn expect_varied_and_replayed(&self, command: &str);
}

impl Recorder for Site {
    fn record(&self, command: &str) -> Ended {
        self.run(&format!("rm -rf T; $RECORD T -- {command}"))
    }

    fn expect_replays(&self, recorded: &Ended, count: usize) -> Ended {
        let replay = |_| {
            let replayed = self.run("relive replay T").expect_code(recorded.code);
            assert_eq!(replayed.text(), recorded.text(), "{}", replayed.stderr);
            replayed
        };
        (0..if relive_testing::long() { 10 * count } else { count })
            .map(replay)
            .reduce(|_, last| last)
            .expect("a replay")
    }

    fn expect_varied_and_replayed(&self, command: &str) {
        let recorded = self.record(command).expect_code(0);
        self.expect_replays(&recorded, 5);
        assert!(
            (0..30).any(|_| self.record(command).expect_code(0).stdout != recorded.stdout),
            "always {}",
            recorded.text()
        );
    }
}

/// Fails the test unless relive failed with exactly one line, which contains all `parts`.
pub(crate) fn expect_error(ended: Ended, parts: &[&str]) {
    let ended = ended.expect_code(125);
    expect_message(&ended, parts);
    let lines = ended.stderr.lines().filter(|line| !line.starts_with("relive: replaying at the library level"));
    assert_eq!(lines.count(), 1, "{}", ended.stderr);
}
