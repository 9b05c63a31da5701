//! Tests what applications do besides messages: one-sided communication, the cycle counter, and sharing hwloc.

use relive_testing::mpi::Mpi;
use relive_testing::repetitions;
use relive_testing::site::Site;

fn sorted_lines(site: &Site, command: &str) -> Vec<String> {
    let mut lines: Vec<String> = site.run(command).expect_code(0).text().lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

fn windows_replay_in_a_self_contained_trace(mpi: Mpi) {
    let site = mpi.site_with("mpi/windows.c");
    for flags in ["", "--messages"].into_iter().cycle().take(repetitions(1, 20)) {
        let record = format!("rm -rf T; relive record {flags} -o T -- $MPIRUN -n 3 ./guest");
        let recorded = sorted_lines(&site, &record);
        assert_eq!(recorded.len(), 3);
        assert_eq!(sorted_lines(&site, "relive replay T"), recorded);
    }
}

fn a_rank_that_uses_hwloc_and_rdtsc_replays_alone(mpi: Mpi) {
    let site = mpi.site_with("mpi/machine.c -lhwloc");
    for (name, kind) in [("O", "--order-only"), ("T", "")] {
        let recorded = sorted_lines(&site, &format!("relive record {kind} -o {name} -- $MPIRUN -n 2 ./guest"));
        assert_eq!(sorted_lines(&site, &format!("relive replay {name}")), recorded);
        assert_eq!(sorted_lines(&site, &format!("relive replay --rank 1 {name}")), recorded[1..]);
    }
}

for_both!(windows_replay_in_a_self_contained_trace(full), a_rank_that_uses_hwloc_and_rdtsc_replays_alone(full));

/// The real library has races of its own, so one with its name stands in.
#[test(full)]
fn the_race_detector_sees_the_locks_of_openblas() {
    let site = Mpi::Mpich.site();
    site.write(
        "pool.c",
        "#include <pthread.h>\nstatic pthread_mutex_t lock; static int count;\n\
         static void *add(void *unused) { pthread_mutex_lock(&lock); count++; pthread_mutex_unlock(&lock); return 0; }\n\
         void work(void) { pthread_t other; pthread_create(&other, 0, add, 0); add(0); pthread_join(other, 0); }\n",
    );
    site.write(
        "main.c",
        "#include <mpi.h>\nvoid work(void);\nint main(void) { MPI_Init(0, 0); work(); MPI_Finalize(); }\n",
    );
    site.run("cc -shared -fPIC -o libopenblas.so pool.c && $MPICC -o guest main.c $PWD/libopenblas.so").expect_code(0);
    let found = site.run("relive record -o T -- $MPIRUN -n 1 ./guest && relive races --rank 0 T").expect_code(0);
    assert!(found.text().starts_with("no data races"), "{}", found.text());
}
