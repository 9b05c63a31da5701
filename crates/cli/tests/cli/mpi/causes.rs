//! Tests that `why` explains the failures of a rank that involve the MPI library or the heap.

use relive_testing::mpi::Mpi;
use relive_testing::site::{Site, line_of};

const FOUND: i32 = 66;

fn site(mpi: Mpi) -> Site {
    let site = mpi.site();
    site.run("$MPICC -O1 -g -fopenmp -o guest \"$GUESTS\"/mpi/causes.c").expect_code(0);
    site
}

fn at(comment: &str) -> String {
    format!("causes.c:{} ", line_of("mpi/causes.c", comment))
}

fn why(site: &Site, options: &str, how: &str) -> String {
    let consent = if options == "--order-only" { "--run-again" } else { "" };
    let line =
        format!("rm -rf T; relive record {options} -o T -- $MPIRUN -n 2 ./guest {how} >out; relive why {consent} T");
    site.run(&line).expect_code(FOUND).text()
}

#[track_caller]
fn expect_line(report: &str, parts: &[&str]) {
    assert!(report.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?}: {report}");
}

fn a_failure_inside_a_call_leads_to_its_arguments(mpi: Mpi) {
    let site = site(mpi);
    for options in ["", "--order-only"] {
        let report = why(&site, options, "truncated");
        expect_line(&report, &["rank 1 failed inside MPI_Recv", &at("/* truncated")]);
        let command = report.lines().find_map(|line| line.strip_prefix("  To follow the count: ")).unwrap();
        expect_line(&site.run(command).text(), &["rank 0 stored 3", &at("/* the number")]);
    }
    let report = why(&site, "", "buffer");
    expect_line(&report, &["SIGSEGV: rank 1 failed inside MPI_Send", &at("/* bad buffer")]);
    expect_line(&report, &["To follow the send buffer", "%rdi:8"]);
    let replayed = site.run("relive replay T").expect_code(139);
    assert!(!replayed.stderr.contains("diverged"), "{}", replayed.stderr);
}

/// MPICH's library installs its handler of `SIGSEGV` when it is loaded, and so in a replay too.
fn a_negative_index_in_an_openmp_thread_leads_to_its_sender(mpi: Mpi) {
    let report = why(&site(mpi), "", "index");
    expect_line(&report, &["SIGSEGV: rank 1, thread 0.0"]);
    expect_line(&report, &["rank 0 stored -3", &at("/* the number")]);
}

fn the_release_of_a_block_is_found(mpi: Mpi) {
    let site = site(mpi);
    for how in ["freed", "twice"] {
        expect_line(&why(&site, "", how), &["rank 1 freed the block", &at("/* first free")]);
    }
}

for_both!(
    a_failure_inside_a_call_leads_to_its_arguments(full),
    a_negative_index_in_an_openmp_thread_leads_to_its_sender(full),
    the_release_of_a_block_is_found(full),
);
