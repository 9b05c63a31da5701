//! A child that is killed at any stage of its start replays, with the parent's whole run.

use relive_testing::site::Site;

fn replays_with(options: &str) {
    let site = Site::new();
    assert_eq!(site.run("cc -O1 -pthread -o early $GUESTS/verdicts/killed_early.c").code, 0);
    for arguments in ["fork 9", "fork 15", "spawn 9", "spawn 15", "vfork 9"] {
        let recorded = site.run(&format!("rm -rf t && relive record -q {options} -o t ./early {arguments}"));
        assert_eq!((recorded.code, &*recorded.text(), &*recorded.stderr), (0, "all killed\n", ""));
        let replayed = site.run("relive replay t");
        let outcome = (replayed.code, &*replayed.text(), &*replayed.stderr);
        assert_eq!(outcome, (0, "all killed\n", ""), "{arguments}");
    }
}

#[test(full)]
fn by_default() {
    replays_with("");
}

#[test(full)]
fn in_parallel() {
    replays_with("--parallel");
}

#[test(full)]
fn ps_names_the_signal_that_has_killed_the_first_process() {
    let site = Site::new();
    site.run("relive record -q -o t sh -c 'kill -KILL $$'; true");
    let listed = site.run("relive ps t").text();
    assert!(listed.contains("SIGKILL") && !listed.contains("unfinished"), "{listed}");
}
