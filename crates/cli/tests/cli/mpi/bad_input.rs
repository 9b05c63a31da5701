//! Tests that an MPI job that cannot be recorded or replayed gets a one-line error with the reason, and that no trace
//! is lost.

use relive_testing::mpi::Mpi;
use relive_testing::site::{Site, messages};
use relive_testing::timed::TOOL_FAILED;

/// Runs `line`, which must fail with exactly one message besides those that announce a job.
fn refused(site: &Site, line: &str, part: &str) {
    let ended = site.run(line).expect_code(TOOL_FAILED);
    let is_error = |line: &&str| {
        !["running ", "replaying ", "recording ", "recorded to "].iter().any(|start| line.starts_with(start))
    };
    let errors: Vec<_> = messages(&ended).into_iter().filter(is_error).collect();
    assert!(matches!(errors[..], [error] if error.contains(part)), "{line}: {}", ended.stderr);
}

#[test(full)]
fn a_replay_that_does_not_match_the_recorded_job_is_refused() {
    let site = Mpi::Mpich.site_with("mpi/values.c");
    let recorded = site.run("relive record --order-only -o T -- $MPIRUN -n 3 ./guest").expect_code(0).text();
    let cases = [
        ("$MPIRUN -n 2 relive replay T", "recorded with 3 ranks, but started with 2"),
        (
            "mpirun.openmpi --allow-run-as-root --oversubscribe -n 3 relive replay T",
            "the launcher of the program's own MPI",
        ),
        ("cp -r T A; rm -r A/rank-1; relive replay A", "the folder rank-1 is missing"),
        ("cp -r T/rank-2 A/rank-1; relive replay A", "rank-1 was not recorded as that rank"),
        ("cp -r T B; rm B/rank-2/p00000.trace; relive replay B", "rank-2/p00000.trace"),
        ("cp -r T C; sed -i '/\"launcher\"/s/mpiexec/absent/' C/job.json; relive replay C", "the recorded launcher"),
        ("rm C/job.json; relive replay C", "mpirun -n 3 relive replay"),
        ("relive replay --rank 3 T", "the job has ranks 0 to 2"),
        ("relive replay T/rank-1", "add --rank 1"),
        ("relive replay --gdb --ptrace T", "--rank N --gdb --ptrace"),
        ("relive replay --gdb --rank 0,99 T", "rank 99"),
        ("relive pack T", "name a rank with --rank N"),
        ("relive record -o T -- $MPIRUN -n 3 ./guest", "it exists and is not empty"),
        ("$MPIRUN -n 4 relive record -o T -- ./guest", "it exists and is not empty"),
        ("relive record --duration 1s -- $MPIRUN -n 3 ./guest", "--duration does not work for an MPI job"),
        ("relive record -- $MPIRUN -configfile programs", "before each program"),
    ];
    for (line, part) in cases {
        refused(&site, line, part);
    }
    assert_eq!(site.run("ls T").text(), "job.json\nrank-0\nrank-1\nrank-2\n");
    assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded);
    site.run("mpicc.openmpi -pthread -o guest \"$GUESTS\"/mpi/values.c").expect_code(0);
    refused(&site, "relive replay T", "was rebuilt or replaced");
    let other = "mpirun.openmpi --allow-run-as-root --oversubscribe -n 3 relive replay --allow-rebuilt T";
    refused(&site, other, "MPICH");
}

#[test(full)]
fn an_unknown_or_static_library_is_refused() {
    let site = Mpi::Mpich.site();
    site.write("library.c", "int PMPI_Init(void) { return 0; }\nint MPI_Init(void) { return PMPI_Init(); }\n");
    site.write("main.c", "int MPI_Init(void);\nint main(void) { return MPI_Init(); }\n");
    let build = "cc -shared -fPIC -o libother.so library.c && cc -o unknown main.c $PWD/libother.so && cc -o static main.c library.c";
    site.run(build).expect_code(0);
    refused(&site, "relive record -o A -- $MPIRUN -n 2 ./unknown", "an MPI library that relive does not know");
    refused(&site, "relive record -o B -- $MPIRUN -n 2 ./static", "MPI is linked statically");
}

#[test(full)]
fn a_rank_that_cannot_start_ends_the_job_without_pidfd_getfd() {
    let site = Mpi::Mpich.site_with("mpi/values.c");
    site.run("cc -o confined \"$GUESTS\"/mpi/no_pidfd_getfd.c").expect_code(0);
    // Rank 1 runs without relive, and waits in `MPI_Init` for rank 0.
    refused(&site, "mkdir T; touch T/file; ./confined $MPIRUN -n 1 relive record -o T -- ./guest : -n 1 ./guest", "T");
}
