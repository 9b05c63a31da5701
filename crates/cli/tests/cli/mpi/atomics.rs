//! Tests that an order trace orders each form of `omp atomic`, or says that it cannot.

use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::{Site, expect_message, messages};

/// Builds `guest` and its library from copies of their sources, with these flags.
fn built(mpi: Mpi, compiler: &str, flags: &str) -> Site {
    if compiler == "clang" {
        needs::CLANG.require();
    }
    let site = mpi.site();
    site.run(&format!(
        "cp \"$GUESTS\"/mpi/atomics*.c . && {compiler} {flags} -fopenmp -fPIC -c atomics_library.c && \
         cc -shared -o libatomics.so atomics_library.o && \
         MPICH_CC={compiler} OMPI_CC={compiler} $MPICC {flags} -fopenmp -o guest atomics.c \"$PWD\"/libatomics.so"
    ))
    .expect_code(0);
    site
}

fn replays_with_the_other_thread_late(site: &Site, replays: &[&str]) {
    let recorded = site.run("relive record --order-only -o T -- $MPIRUN -n 2 ./guest").expect_code(0);
    assert_eq!(messages(&recorded).len(), 1, "{}", recorded.stderr);
    for replay in replays {
        assert_eq!(site.run(&format!("touch late; rm -f *.c; {replay}")).expect_code(0).text(), recorded.text());
    }
}

fn atomics_of_gcc_replay(mpi: Mpi) {
    let site = built(mpi, "gcc", if mpi == Mpi::Open { "-g -O0" } else { "-g -O2" });
    let alone = "relive replay --rank 0 T";
    replays_with_the_other_thread_late(&site, &["relive replay T", alone, alone]);
}

fn atomics_of_clang_replay(mpi: Mpi) {
    let site = built(mpi, "clang", if mpi == Mpi::Open { "-g -O2" } else { "-g -O0" });
    replays_with_the_other_thread_late(&site, &["relive replay T"]);
}

for_both!(atomics_of_gcc_replay(full), atomics_of_clang_replay(full));

#[test(full)]
fn functions_without_padding_between_them_replay() {
    replays_with_the_other_thread_late(&built(Mpi::Mpich, "gcc", "-g -Os"), &["relive replay T"]);
}

#[test(full)]
fn atomics_of_fortran_replay() {
    let site = Mpi::Mpich.site();
    site.run("mpif90.mpich -g -O2 -fopenmp -o guest \"$GUESTS\"/mpi/atomics.f90").expect_code(0);
    replays_with_the_other_thread_late(&site, &["relive replay T"]);
}

#[test(full)]
fn one_rank_says_why_plain_moves_may_not_be_ordered() {
    let record = "relive record --order-only -o T -- $MPIRUN -n 2 ./guest";
    let bare = built(Mpi::Mpich, "gcc", "-O2").run(record).expect_code(0);
    expect_message(&bare, &["guest has code without debug information", "`omp atomic read`", "leave out --order-only"]);
    assert_eq!(messages(&bare).len(), 2, "{}", bare.stderr);
    let site = built(Mpi::Mpich, "gcc", "-g -O2");
    for (change, reason) in [("touch -d tomorrow", "is older than one of its source"), ("rm", "has a source file")] {
        let recorded = site.run(&format!("rm -rf T; {change} atomics_library.c; {record}")).expect_code(0);
        expect_message(&recorded, &[&format!("libatomics.so {reason}"), "leave out --order-only"]);
    }
}
