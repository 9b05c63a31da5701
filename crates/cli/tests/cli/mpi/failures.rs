//! Tests that a failed job replays to the same failure, and that a replay that diverges is reported.

use relive_testing::long;
use relive_testing::mpi::{Mpi, printed};
use relive_testing::site::{LIMIT, expect_message, line_of, messages};
use relive_testing::timed::TOOL_FAILED;

fn a_rank_that_dies_dies_at_the_same_call(mpi: Mpi) {
    let site = mpi.site_with("mpi/failures.c");
    let cases = [
        ("segv", 139, "rank 1 was killed by SIGSEGV after its MPI call "),
        ("kill", 137, "rank 1 was killed by SIGKILL after its MPI call "),
        ("abort", 7, "rank 1 called MPI_Abort with 7 as its MPI call "),
        ("exit", 3, "rank 1 exited with 3 after its MPI call "),
    ];
    for (how, status, text) in cases.into_iter().take(if long() { 4 } else { 3 }) {
        let recorded = site.run(&format!("relive record -o {how} -- $MPIRUN -n 3 ./guest {how}")).expect_code(status);
        expect_message(&recorded, &[text]);
        let stats = site.stats(how);
        assert_eq!(
            (stats["died_first"].as_u64(), stats["ranks"].as_array().map(Vec::len)),
            (Some(1), Some(3)),
            "{stats}"
        );
        assert!(stats["ranks"][0]["wildcards"].as_u64() >= Some(24), "{stats}");
        let replayed = site.run(&format!("relive replay {how}")).expect_code(status);
        assert!(printed(&recorded).contains("ticket="), "{}", recorded.text());
        assert_eq!(printed(&replayed), printed(&recorded), "{how} under {mpi:?}");
        // No replay can repeat a SIGKILL, so it ends where the trace does.
        let ending = if how == "kill" { "the recording ends here" } else { "as recorded" };
        expect_message(&replayed, &[&format!("{text}{}", stats["ranks"][1]["calls"]), ending]);
    }
}

fn a_deadlocked_job_replays_to_where_it_was_ended(mpi: Mpi) {
    let site = mpi.site_with("mpi/failures.c");
    let mut running = site.start("exec relive record -o T -- $MPIRUN -n 3 ./guest deadlock");
    assert!(running.wait_until(LIMIT, |it| String::from_utf8_lossy(&it.stdout_so_far()).contains("deadlocked")));
    site.run(&format!("kill -TERM {}", running.pid())).expect_code(0);
    let recorded = running.wait(LIMIT);
    assert_eq!(site.stats("T")["died_first"], serde_json::Value::Null);
    let replayed = site.run("relive replay T").expect_code(recorded.code);
    assert_eq!(printed(&replayed), printed(&recorded));
    expect_message(&replayed, &["the job was ended from outside"]);
}

fn a_divergence_is_named_and_ends_the_job(mpi: Mpi) {
    let site = mpi.site_with("mpi/diverges.c");
    site.run("echo same > word; relive record --order-only -o T -- $MPIRUN -n 3 ./guest word").expect_code(0);
    let at = |text| format!("diverges.c:{} ", line_of("mpi/diverges.c", text));
    let cases: [(&str, &[&str]); 5] = [
        (
            "tag",
            &[
                "rank 1, thread 0",
                "MPI_Send(count 1, dest 0, tag 5), but the recording has MPI_Send(count 1, dest 0, tag 2)",
                &at("MPI_Send(&first"),
            ],
        ),
        ("data", &["rank 0, thread 0", "MPI_Recv, received other data", &at("MPI_Recv(&value")]),
        ("call", &["rank 1, thread 0", "is MPI_Probe(", "the recording has MPI_Recv(", &at("MPI_Probe(")]),
        ("late", &["rank 0, thread 0", "received other data"]),
        ("fewer", &["is blocked and no rank can continue"]),
    ];
    // Only the way in which the job is ended depends on the launcher, and Open MPI's launcher takes seconds to end it.
    let count = if mpi == Mpi::Open && !long() { 1 } else { cases.len() };
    for (word, parts) in cases.into_iter().take(count) {
        let replayed = site.run(&format!("echo {word} > word; relive replay T")).expect_code(TOOL_FAILED);
        expect_message(&replayed, parts);
        assert_eq!(
            messages(&replayed).iter().filter(|line| line.contains("diverged")).count(),
            1,
            "{}",
            replayed.stderr
        );
    }
    let allowed = site.run("echo data > word; relive replay --allow-other-data T").expect_code(0);
    assert!(allowed.text().contains("1.2=111"), "{}", allowed.text());
}

for_both!(
    a_rank_that_dies_dies_at_the_same_call(long),
    a_deadlocked_job_replays_to_where_it_was_ended(long),
    a_divergence_is_named_and_ends_the_job(long),
);

#[test(full)]
fn other_plain_bytes_are_noticed_and_the_replay_goes_on() {
    let site = Mpi::Mpich.site_with("mpi/bytes.c");
    site.run("echo 12345678 > word; relive record --order-only -o T -- $MPIRUN -n 2 ./guest word").expect_code(0);
    let replayed = site.run("echo 12345679 > word; relive replay T").expect_code(TOOL_FAILED);
    expect_message(&replayed, &["rank 0 received other bytes than recorded", "the replay goes on"]);
    // These bytes are no padding, because the guest prints them.
    expect_message(&replayed, &["its standard output differs", "12345679"]);
    let shorter = site.run("echo 1234567 > word; relive replay T").expect_code(TOOL_FAILED);
    expect_message(&shorter, &["MPI_Send(count 7,", "the recording has MPI_Send(count 8,"]);
}

#[test(full)]
fn a_one_sided_call_is_refused_by_name() {
    let site = Mpi::Open.site_with("mpi/failures.c");
    let recorded = site.run("relive record --order-only -o T -- $MPIRUN -n 3 ./guest window").expect_code(0);
    expect_message(&recorded, &["MPI_Win_create cannot be replayed", "without --order-only", "the program goes on"]);
    let replayed = site.run("relive replay T").expect_code(TOOL_FAILED);
    let at = format!("failures.c:{} ", line_of("mpi/failures.c", "MPI_Win_create"));
    expect_message(&replayed, &["MPI_Win_create cannot be replayed", &at]);
}
