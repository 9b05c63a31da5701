//! Tests that a rank has glibc's heap, and that the MPI library leaves no mark in it.

use relive_testing::mpi::Mpi;

const ABORTED: i32 = 134;

fn an_overrun_aborts_the_recording_too(mpi: Mpi) {
    let site = mpi.site_with("mpi/overrun.c");
    let recorded = site.run("relive record -o T -- $MPIRUN -n 1 ./guest");
    assert!(recorded.code != 0 && recorded.stderr.contains("killed by SIGABRT"), "{}", recorded.stderr);
    site.run("relive replay --rank 0 T").expect_code(ABORTED);
    let why = site.run("relive why T").text();
    assert!(why.contains("overrun.c:12"), "{why}");
}

fn the_tables_of_the_loader_move_no_block(mpi: Mpi) {
    let site = mpi.site();
    site.run(
        "source=$GUESTS/mpi/unique_symbols.cc; g++ -shared -fPIC -DSTATICS=5 $source -o small.so \
         && g++ -shared -fPIC -DSTATICS=400 $source -o large.so && $MPICC -DOMPI_SKIP_MPICXX -DMPICH_SKIP_MPICXX $source",
    )
    .expect_code(0);
    let recorded = site.run("relive record -o T -- $MPIRUN -n 1 ./a.out").expect_code(0);
    assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded.text());
}

for_both!(an_overrun_aborts_the_recording_too(full), the_tables_of_the_loader_move_no_block(full));
