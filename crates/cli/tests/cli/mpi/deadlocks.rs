//! Tests `relive locks` on jobs that hang with idle threads, or in calls on windows and files.

use crate::timeline::verdicts::record_hanging_job;
use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::Site;

const BOTH_RECEIVE: &str = "-> MPI_Recv -> rank 1, thread 0";

fn built(mpi: Mpi, compiler: &str) -> Site {
    let site = mpi.site().with_variable("OMP_WAIT_POLICY", "passive");
    let compile = format!("MPICH_CC={compiler} OMPI_CC={compiler} $MPICC -g -fopenmp");
    site.run(&format!("{compile} -o guest \"$GUESTS\"/mpi/hangs.c")).expect_code(0);
    site
}

/// Records a job until both ranks have printed their dots, and runs `locks` on it.
fn locks(site: &Site, arguments: &str, code: i32) -> String {
    record_hanging_job(site, &format!("-o T {arguments}"), 2);
    let consent = if arguments.contains("--order-only") { "--run-again" } else { "" };
    site.run(&format!("relive locks {consent} T")).expect_code(code).text()
}

fn idle_openmp_threads_hide_no_deadlock(mpi: Mpi) {
    let site = built(mpi, "gcc");
    for kind in ["funneled", "region"] {
        let report = locks(&site, &format!("--order-only -- $MPIRUN -n 2 ./guest {kind}"), 66);
        assert!(report.contains("Deadlock: 2 threads") && report.contains(BOTH_RECEIVE), "{kind}: {report}");
        // The default trace also shows for whom the idle threads wait.
        let report = locks(&site, &format!("-- $MPIRUN -n 2 ./guest {kind}"), 66);
        assert!(report.contains("Deadlock: ") && report.contains(BOTH_RECEIVE), "{kind}: {report}");
    }
}

fn a_fence_against_a_receive_is_a_deadlock(mpi: Mpi) {
    let report = locks(&built(mpi, "gcc"), "--messages -- $MPIRUN -n 2 ./guest window-fence", 66);
    assert!(report.contains("-> MPI_Win_fence -> rank 1, thread 0 -> MPI_Recv -> rank 0"), "{report}");
}

for_both!(idle_openmp_threads_hide_no_deadlock(full), a_fence_against_a_receive_is_a_deadlock(full));

#[test(full)]
fn idle_threads_of_libomp_hide_no_deadlock() {
    needs::CLANG.require();
    let report = locks(&built(Mpi::Mpich, "clang"), "-- $MPIRUN -n 2 ./guest idle", 66);
    assert!(report.contains(BOTH_RECEIVE), "{report}");
}

#[test(long)]
fn a_thread_that_may_still_send_is_no_deadlock() {
    let report = locks(&built(Mpi::Mpich, "gcc"), "-- $MPIRUN -n 2 ./guest busy", 0);
    assert!(report.contains("can't tell") && !report.contains("Deadlock"), "{report}");
}

#[test(long)]
fn the_threads_of_openblas_hide_no_deadlock() {
    needs::MPI4PY.require();
    needs::NUMPY.require();
    let site = Mpi::Open.site().with_variable("OPENBLAS_NUM_THREADS", "2");
    let program = "from mpi4py import MPI\nimport numpy\nprint('.', flush=True)\n\
        MPI.COMM_WORLD.Recv(numpy.zeros(1), 1 - MPI.COMM_WORLD.rank)\n";
    site.write("hangs.py", program);
    let report = locks(&site, "-- $MPIRUN --bind-to none -n 2 /usr/bin/python3 -I hangs.py", 66);
    assert!(report.contains(BOTH_RECEIVE), "{report}");
}

fn other_calls_on_windows_and_files_are_in_deadlocks(mpi: Mpi) {
    let site = built(mpi, "gcc");
    for (kind, function) in [
        ("window-create", "MPI_Win_create"),
        ("window-free", "MPI_Win_free"),
        ("window-wait", "MPI_Win_wait"),
        ("window-lock", "MPI_Win_"),
        ("file", "MPI_File_set_size"),
    ] {
        let report = locks(&site, &format!("--messages --level sync -- $MPIRUN -n 2 ./guest {kind}"), 66);
        assert!(report.contains(&format!("cycle: rank 0, thread 0 -> {function}")), "{kind}: {report}");
    }
}

for_both!(other_calls_on_windows_and_files_are_in_deadlocks(long));
