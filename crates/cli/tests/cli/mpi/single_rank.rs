//! Tests the replay of a single rank without the rest of its job: under gdb, under the race detector, and packed.

use relive_testing::mpi::{Mpi, printed};
use relive_testing::needs;
use relive_testing::site::{expect_message, line_of, messages};

fn a_crashed_rank_is_debugged_alone(mpi: Mpi) {
    needs::GDB.require();
    let site = mpi.site_with("mpi/failures.c");
    let recorded = site.run("relive record -o T -- $MPIRUN -n 3 ./guest segv").expect_code(139);
    let ticket = printed(&recorded).rsplit("ticket=").next().expect("a ticket").to_owned();
    let commands = "--gdb-command run --gdb-command bt --gdb-command 'print ticket' \
        --gdb-command 'watch -l ticket' --gdb-command reverse-continue";
    let debugged = site.run(&format!("relive replay --rank 1 --gdb --gdb-batch {commands} T"));
    expect_message(&debugged, &["replaying the job once"]);
    for part in ["SIGSEGV", "in fail_here", &format!("$1 = {ticket}\n"), "Old value", "volatile unsigned ticket ="] {
        assert!(debugged.text().contains(part), "no {part} in {}{}", debugged.text(), debugged.stderr);
    }
    // The derived trace is kept, and needs neither the launcher nor its peers.
    let again = site.run("rm T/job.json; relive replay --rank 1 T").expect_code(139);
    assert_eq!(messages(&again), ["killed by SIGSEGV, as recorded"]);
    site.run("relive pack --rank 1 T && rm -r T guest").expect_code(0);
    site.run("XDG_CACHE_HOME=$PWD/cache relive replay T-rank-1.relive").expect_code(139);
}

fn a_planted_race_is_found_in_its_rank(mpi: Mpi) {
    let site = mpi.site_with("mpi/race.c");
    site.run("relive record -o T -- $MPIRUN -n 3 ./guest").expect_code(0);
    let found = site.run("relive races --rank 1 T").expect_code(66).text();
    let at = format!("race.c:{}", line_of("mpi/race.c", "/* race */"));
    assert!(found.starts_with("1 data race\n") && found.contains("threads_started") && found.contains(&at), "{found}");
    if relive_testing::long() {
        site.run("relive races --rank 0 T").expect_code(0);
    }
}

fn a_rank_that_the_library_ends_is_found_at_its_call(mpi: Mpi) {
    needs::GDB.require();
    let site = mpi.site_with("mpi/failures.c");
    let recorded = site.run("relive record -o T -- $MPIRUN -n 3 ./guest error");
    expect_message(&recorded, &["rank 1 ", " in its MPI call ", "MPI_Send"]);
    let replayed = site.run("relive replay T").expect_code(recorded.code);
    assert_eq!(printed(&replayed), printed(&recorded));
    assert_eq!(printed(&site.run("relive replay --rank 0 T")), printed(&recorded));
    let debugged = site.run("relive replay --rank 1 --gdb --gdb-batch --gdb-command run --gdb-command bt T");
    assert!(debugged.text().contains("in fail_here"), "{}{}", debugged.text(), debugged.stderr);
}

for_both!(
    a_rank_that_the_library_ends_is_found_at_its_call(long),
    a_crashed_rank_is_debugged_alone(long),
    a_planted_race_is_found_in_its_rank(long)
);

#[test(full)]
fn a_self_contained_rank_needs_no_input_file() {
    let site = Mpi::Open.site_with("mpi/diverges.c");
    let recorded =
        site.run("echo data > word; $MPIRUN -n 3 relive record --messages -o T -- ./guest word").expect_code(0);
    assert_eq!(site.stats("T")["kind"], "self-contained");
    assert_eq!(site.run("rm word T/job.json; relive replay --rank 0 T").expect_code(0).text(), recorded.text());
    site.run("relive replay --rank 1 T").expect_code(0);
}

fn requests_that_share_a_handle_fill_their_own_buffers(mpi: Mpi) {
    let site = mpi.site_with("mpi/at_once.c");
    site.run("relive record --order-only -o T -- $MPIRUN -n 2 ./guest && relive record -o M -- $MPIRUN -n 2 ./guest")
        .expect_code(0);
    for replay in ["relive replay --rank 0 T", "relive replay --rank 0 M"] {
        assert_eq!(site.run(&format!("touch file; {replay}")).expect_code(0).text(), "mean 3, peak 5\n", "{replay}");
    }
}

for_both!(requests_that_share_a_handle_fill_their_own_buffers(full));
