//! Tests that a rank keeps its allocator, and that the MPI library moves none of its addresses.

use relive_testing::mpi::Mpi;
use relive_testing::needs;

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

fn another_allocator_has_no_block_of_the_library(mpi: Mpi) {
    needs::ALLOCATORS.require();
    let site = mpi.site();
    for allocator in ["-l:libjemalloc.so.2", "-l:libtcmalloc_minimal.so.4"] {
        let flags = "-DOMPI_SKIP_MPICXX -DMPICH_SKIP_MPICXX -Wl,--no-as-needed";
        site.run(&format!("$MPICC {flags} $GUESTS/mpi/addresses.cc {allocator} -lstdc++")).expect_code(0);
        let recorded = site.run("rm -rf T; relive record -o T -- $MPIRUN -n 2 ./a.out").expect_code(0);
        assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded.text(), "{allocator}");
    }
}

fn a_report_of_address_sanitizer_replays_and_leads_to_the_sender(mpi: Mpi) {
    needs::SANITIZERS.require();
    // Mesa's OpenCL, which hwloc would load, crashes under the sanitizer.
    let site = mpi.site().with_variable("HWLOC_COMPONENTS", "-opencl,-gl");
    site.run("$MPICC -g -fsanitize=address $GUESTS/mpi/sanitized.c").expect_code(0);
    for command in ["relive record -o T -- $MPIRUN -n 2 ./a.out", "relive replay T"] {
        let ended = site.run(command).expect_code(1);
        assert!(ended.stderr.contains("heap-buffer-overflow"), "{}", ended.stderr);
    }
    let why = site.run("relive why T").text();
    assert!(why.lines().any(|line| line.contains("rank 1") && line.contains("sanitized.c:9")), "{why}");
}

#[test(full)]
fn plug_ins_do_not_move_the_stack_of_a_destructor() {
    let site = Mpi::Open.site_with("mpi/late_finalize.c");
    let recorded = site.run("relive record -o T -- $MPIRUN -n 1 ./guest").expect_code(0);
    assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded.text());
}

for_both!(
    an_overrun_aborts_the_recording_too(full),
    the_tables_of_the_loader_move_no_block(full),
    another_allocator_has_no_block_of_the_library(full),
    a_report_of_address_sanitizer_replays_and_leads_to_the_sender(full),
);
