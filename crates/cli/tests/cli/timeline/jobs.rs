//! The timeline and the deadlocks of MPI jobs.

use super::exports::{decoded, rows};
use super::{at, expect_parts, json, record_hang};
use relive_testing::mpi::Mpi;
use relive_testing::readers::browse;
use relive_testing::site::Site;

for_both!(ranks_that_wait_for_each_other_are_a_deadlock(long), messages_follow_the_ranks_of_their_communicator(long));

/// The sending and the receiving rank of each message of `T`.
fn messages(site: &Site) -> Vec<[String; 2]> {
    let csv = site.run("relive export T --format csv -o -").expect_code(0).text();
    let rows = csv.lines().filter(|row| row.starts_with("message,")).map(|row| row.split(',').collect::<Vec<_>>());
    rows.map(|fields| [fields[9].to_owned(), fields[3].to_owned()]).collect()
}

fn count(messages: &[[String; 2]], from: u32, to: u32) -> usize {
    messages.iter().filter(|&message| *message == [format!("rank {from}"), format!("rank {to}")]).count()
}

fn ranks_that_wait_for_each_other_are_a_deadlock(mpi: Mpi) {
    let site = mpi.site_with("timeline/ranks.c");
    let [receives, barrier, wait] = ["both receive", "barrier", "never received"].map(|it| at("ranks.c", it));
    let cycle = "cycle: rank 0, thread 0 -> MPI_Recv -> rank 1, thread 0 -> MPI_Recv -> rank 0, thread 0";
    let status = record_hang(&site, "-o R $MPIRUN -n 2 ./guest receives", 2, 9);
    let parts = [cycle, "waits in MPI_Recv for rank 1", &receives, "waits in MPI_Recv for rank 0"];
    expect_parts(&site.run("relive replay R").expect_code(status).stderr, &parts);
    // A self-contained trace is replayed without the library.
    record_hang(&site, "--messages -o C $MPIRUN -n 2 ./guest collective", 2, 9);
    let parts = ["cycle", "waits in MPI_Barrier for rank 1", &barrier, "waits in MPI_Wait for rank 0", &wait];
    expect_parts(&site.run("relive locks C").expect_code(66).text(), &parts);
    for kind in ["receives", "collective"] {
        let line =
            format!("relive record -o {kind} $MPIRUN -n 2 ./guest {kind} twin >&2 && relive locks --json {kind}");
        assert_eq!(json(&site, &line, 0)["blocked"], serde_json::json!([]));
    }
}

#[test(full)]
fn ranks_in_collective_operations_that_do_not_match_are_a_deadlock() {
    let site = Mpi::Mpich.site_with("timeline/ranks.c");
    for (kind, calls) in [
        ("functions", "rank 0 calls MPI_Allreduce where rank 1 calls MPI_Barrier"),
        ("finalize", "rank 0 calls MPI_Allreduce where rank 1 calls MPI_Finalize"),
        ("roots", "rank 0 calls MPI_Bcast with root 1 where rank 1 calls MPI_Bcast with root 0"),
    ] {
        record_hang(&site, &format!("-o {kind} $MPIRUN -n 2 ./guest {kind}"), 2, 9);
        expect_parts(&site.run(&format!("relive locks {kind}")).expect_code(66).text(), &["cycle", calls]);
    }
}

fn messages_follow_the_ranks_of_their_communicator(mpi: Mpi) {
    let site = mpi.site_with("timeline/ranks.c");
    site.run("relive record -o T $MPIRUN -n 3 ./guest ring").expect_code(0);
    let all = messages(&site);
    assert_eq!([count(&all, 2, 1), count(&all, 1, 0), count(&all, 0, 2), all.len()], [10, 10, 10, 30]);
    let [csv, paje, perfetto] = decoded(&site);
    assert_eq!(csv, perfetto);
    assert_eq!(rows(&paje, "arrows").count(), rows(&csv, "arrows").count());
    let report = json(&site, "relive critical-path --json --scale-latency 2 T", 0);
    assert!(report["prediction"]["length_ns"].as_u64() > report["length_ns"].as_u64(), "{report}");
}

#[test(long)]
fn wildcard_receives_have_arrows_in_both_kinds_of_trace_and_on_the_page() {
    let site = Mpi::Mpich.site_with("timeline/ranks.c");
    for option in ["--messages", ""] {
        site.run(&format!("rm -rf T; relive record {option} -o T $MPIRUN -n 3 ./guest farm")).expect_code(0);
        let all = messages(&site);
        assert_eq!([count(&all, 1, 0), count(&all, 2, 0), count(&all, 0, 1), count(&all, 0, 2)], [10; 4], "{option}");
    }
    let seen = json(&site, &format!("relive view T && {}", browse("T.html")), 0);
    assert_eq!(seen["errors"], serde_json::json!([]));
    expect_parts(&seen["clicked"].to_string(), &["rank 0, thread 0: ", "rank 2, thread 0: ", "ranks.c:"]);
}
