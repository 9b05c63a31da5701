//! Tests accesses to the buffers of pending operations: what `races`, `why` and a diverging replay say.

use relive_testing::REPOSITORY;
use relive_testing::mpi::Mpi;
use relive_testing::site::{expect_message, line_of};
use relive_testing::timed::TOOL_FAILED;
use serde_json::Value;
use std::collections::BTreeSet;

const RACES: i32 = 66;

/// The lines of each case of `guest`, which has them in the order of start, access and completion.
fn marked_lines(guest: &str) -> BTreeSet<Vec<u64>> {
    let source = std::fs::read_to_string(format!("{REPOSITORY}/guests/mpi/{guest}")).unwrap();
    let is_marked = |line: &str| [" starts", " accesses", " completes"].iter().any(|mark| line.ends_with(mark));
    let lines: Vec<u64> = (1..).zip(source.lines()).filter(|(_, line)| is_marked(line)).map(|it| it.0).collect();
    lines.chunks(3).map(<[u64]>::to_vec).collect()
}

fn reported_lines(report: &str, guest: &str) -> BTreeSet<Vec<u64>> {
    let line = |part: &Value| {
        let is_own = |frame: &&Value| frame["file"].as_str().is_some_and(|file| file.ends_with(guest));
        part["stack"].as_array().unwrap().iter().find(is_own).unwrap()["line"].as_u64().unwrap()
    };
    let lines = |race: &Value| {
        assert_eq!(race["kind"], "pending-buffer");
        [&race["accesses"][0], &race["accesses"][1], &race["completion"]].map(line).to_vec()
    };
    serde_json::from_str::<Value>(report).unwrap()["races"].as_array().unwrap().iter().map(lines).collect()
}

fn check(mpi: Mpi, build: &str, guest: &str) {
    // No sender can regenerate a message that its receiver has overwritten, so these are stored as by default.
    let site = mpi.site().with_variable("RELIVE_MPI_BUDGET", "1000000");
    site.run(&format!("{build} -g -O1 -o guest \"$GUESTS\"/mpi/{guest}")).expect_code(0);
    site.run("relive record -o W -- $MPIRUN -n 2 ./guest wrong").expect_code(0);
    let report = site.run("relive races --json W").expect_code(RACES).text();
    assert_eq!(reported_lines(&report, guest), marked_lines(guest));
    site.run("relive record -o R -- $MPIRUN -n 2 ./guest right").expect_code(0);
    assert_eq!(site.run("relive races R").expect_code(0).text(), "no data races\n");
}

fn each_wrong_access_is_reported_and_no_right_one(mpi: Mpi) {
    check(mpi, "$MPICC", "pending.c");
}

#[test(full)]
fn a_team_in_fortran_may_use_a_halo_only_after_the_wait() {
    relive_testing::needs::program("gfortran").require();
    check(Mpi::Mpich, "mpif90.mpich -fopenmp", "pending_team.f90");
}

fn a_divergence_names_the_early_read(mpi: Mpi) {
    let site = mpi.site_with("mpi/pending_effects.c");
    assert_eq!(site.run("relive record -o T -- $MPIRUN -n 2 ./guest read").expect_code(0).text(), "7\n");
    let replayed = site.run("relive replay T").expect_code(TOOL_FAILED);
    let read = format!("pending_effects.c:{} reads it", line_of("mpi/pending_effects.c", "seen = buffer[0]"));
    expect_message(&replayed, &["likely cause: pending buffer", &read]);
}

fn why_names_the_store_into_a_pending_send(mpi: Mpi) {
    let site = mpi.site_with("mpi/pending_effects.c");
    site.run("relive record -o T -- $MPIRUN -n 2 ./guest write").expect_code(3);
    let why = site.run("relive why T").text();
    let store = format!("pending_effects.c:{}", line_of("mpi/pending_effects.c", "= -1"));
    let is_store = |line: &str| line.contains("rank 1 stored -1") && line.contains(&store);
    assert!(why.lines().any(is_store) && why.contains("while its send was pending"), "{why}");
}

for_both!(
    each_wrong_access_is_reported_and_no_right_one(full),
    a_divergence_names_the_early_read(full),
    why_names_the_store_into_a_pending_send(full),
);
