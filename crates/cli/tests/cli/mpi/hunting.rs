//! Tests that `relive hunt` finds jobs that rely on a library's habits, and passes their correct twins.

use relive_testing::long;
use relive_testing::mpi::Mpi;
use relive_testing::site::{Site, expect_message};

const FOUND: i32 = 66;

fn expect_abort(site: &Site, kind: &str) {
    site.run(&format!("relive hunt --runs 50 --seed 1 -o {kind} -- $MPIRUN -n 3 ./guest {kind}")).expect_code(FOUND);
    let replayed = site.run(&format!("rm {kind}/job.json; relive replay {kind}")).expect_code(3);
    expect_message(&replayed, &["rank 0 called MPI_Abort with 3", "as recorded"]);
}

fn expect_deadlock(site: &Site, kind: &str, wait: &str) {
    let line = format!("relive hunt --runs 1 --seed 2 --timeout 8s -o {kind} -- $MPIRUN -n 3 ./guest {kind}");
    let hunted = site.run(&line).expect_code(FOUND);
    for part in ["strategy: no buffering", "cycle: ", wait] {
        expect_message(&hunted, &[part]);
    }
}

fn expect_twins_to_pass(site: &Site) {
    let runs = if long() { 40 } else { 4 };
    site.run(&format!("relive hunt --runs {runs} --seed 1 -- $MPIRUN -n 3 ./guest all twin")).expect_code(0);
}

#[test(full)]
fn another_match_and_another_completion_are_found() {
    let site = Mpi::Mpich.site_with("mpi/assumes.c");
    expect_abort(&site, "pairs");
    expect_abort(&site, "waitany");
    expect_twins_to_pass(&site);
}

#[test(long)]
fn every_strategy_finds_its_bugs_with_both_libraries() {
    for mpi in [Mpi::Mpich, Mpi::Open] {
        let site = mpi.site_with("mpi/assumes.c");
        for kind in ["pairs", "probe", "waitany", "faster"] {
            expect_abort(&site, kind);
        }
        expect_deadlock(&site, "ring", "waits in MPI_Send for rank 1");
        expect_deadlock(&site, "broadcast", "waits in MPI_Bcast for rank 1");
        expect_twins_to_pass(&site);
    }
}
