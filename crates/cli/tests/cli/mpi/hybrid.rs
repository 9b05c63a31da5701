//! Tests jobs whose ranks use OpenMP, in order traces and at the serial level.

use relive_testing::mpi::{Mpi, printed};
use relive_testing::site::{Site, expect_message, line_of, messages};
use relive_testing::{needs, repetitions};

const RECORDINGS_LONG: usize = 20;

fn site(mpi: Mpi, compiler: &str, optimisation: &str) -> Site {
    if compiler == "clang" {
        needs::CLANG.require();
    }
    let site = mpi.site().with_variable("OMP_NUM_THREADS", "3");
    let compile = format!("MPICH_CC={compiler} OMPI_CC={compiler} $MPICC -g {optimisation} -fopenmp");
    site.run(&format!("{compile} -o guest \"$GUESTS\"/mpi/openmp.c")).expect_code(0);
    site
}

fn check_constructs(site: &Site) {
    for kind in ["--order-only", "", "--parallel"].repeat(repetitions(1, RECORDINGS_LONG)) {
        let recorded = site.run(&format!("rm -rf T; relive record {kind} -o T -- $MPIRUN -n 2 ./guest")).expect_code(0);
        // The trace's folder is all that relive names.
        assert_eq!((recorded.text().lines().count(), messages(&recorded).len()), (7, 1), "{}", recorded.stderr);
        for replay in ["relive replay T", "relive replay --rank 0 T"] {
            assert_eq!(site.run(replay).expect_code(0).text(), recorded.text(), "{kind}: {replay}");
        }
    }
}

#[test(full)]
fn a_parallel_recording_warns_once_without_debug_information() {
    let site = site(Mpi::Mpich, "gcc", "-O1 -s");
    let recorded = site.run("relive record --parallel -o T -- $MPIRUN -n 2 ./guest").expect_code(0);
    expect_message(&recorded, &["OpenMP threads run in parallel", "guest ", "by default they take turns"]);
    assert_eq!(messages(&recorded).len(), 2, "{}", recorded.stderr);
    assert_eq!(site.json("cat T/rank-1/manifest.json")["level"], "atomics");
    let in_turns = site.run("relive record -o A -- $MPIRUN -n 2 ./guest").expect_code(0);
    assert_eq!(messages(&in_turns).len(), 1, "{}", in_turns.stderr);
    assert_eq!(site.json("cat A/rank-1/manifest.json")["level"], "serial");
}

#[test(full)]
fn openmp_threads_that_diverge_from_the_inputs_replay_on_the_library() {
    let site = Mpi::Open.site_with("mpi/other_branch.c -fopenmp").with_variable("OMP_NUM_THREADS", "2");
    site.run("relive record --parallel -o T -- $MPIRUN -n 1 ./guest").expect_code(0);
    expect_message(&site.run("relive replay T").expect_code(125), &["relive replay --run-again"]);
    assert_eq!(site.run("relive replay --run-again T").expect_code(0).text(), "0 entries\n");
}

fn constructs_of_gcc_replay(mpi: Mpi) {
    check_constructs(&site(mpi, "gcc", if mpi == Mpi::Open { "-O0" } else { "-O2" }));
}

fn constructs_of_clang_replay(mpi: Mpi) {
    check_constructs(&site(mpi, "clang", if mpi == Mpi::Open { "-O2" } else { "-O0" }));
}

fn tasks_and_races_replay_at_the_level_that_record_names(mpi: Mpi) {
    let site = site(mpi, "gcc", "-O1");
    let advised = site.run("relive record --order-only -q -o A -- $MPIRUN -n 2 ./guest tasks").expect_code(0);
    expect_message(&advised, &["rank 0 uses OpenMP tasks", "--level atomics", "--level serial"]);
    for _ in 0..repetitions(1, RECORDINGS_LONG) {
        let recorded = site.run("rm -rf T; relive record --parallel -o T -- $MPIRUN -n 2 ./guest tasks");
        for order in ["timestamps", "the derived order"] {
            let replayed = site.run("relive replay T").expect_code(0);
            assert_eq!((replayed.text(), messages(&replayed).len()), (recorded.text(), 0), "by {order}");
        }
        let recorded = site.run("rm -rf T; relive record -o T -- $MPIRUN -n 2 ./guest tasks race");
        assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded.expect_code(0).text());
    }
}

for_both!(
    constructs_of_gcc_replay,
    constructs_of_clang_replay(full),
    tasks_and_races_replay_at_the_level_that_record_names(full)
);

#[test(full)]
fn a_self_contained_rank_with_openmp_is_serial_and_runs_backwards() {
    needs::GDB.require();
    let site = site(Mpi::Mpich, "gcc", "-O0");
    site.run("relive record --messages -o T -- $MPIRUN -n 2 ./guest race").expect_code(0);
    let commands = "--gdb-command 'break report' --gdb-command run --gdb-command 'watch unguarded' \
        --gdb-command reverse-continue";
    let text = site.run(&format!("relive replay --rank 1 --gdb --gdb-batch {commands} T")).text();
    assert!(text.contains("Old value") && text.contains("/* race */"), "{text}");
}

#[test(full)]
fn a_crash_in_a_dynamic_loop_happens_again() {
    let site = site(Mpi::Mpich, "gcc", "-O1");
    let recorded = printed(&site.run("relive record -o T -- $MPIRUN -n 2 ./guest crash").expect_code(139));
    for replay in ["relive replay T", "relive replay --rank 0 T"] {
        assert_eq!(printed(&site.run(replay).expect_code(139)), recorded, "{replay}");
    }
    needs::GDB.require();
    let text = site.run("relive replay --rank 0 --gdb --gdb-batch --gdb-command run T").text();
    assert!(text.contains("SIGSEGV") && text.contains("compare_and_swap(missing"), "{text}");
}

#[test(full)]
fn threads_that_wait_for_each_others_openmp_locks_are_a_deadlock() {
    let site = site(Mpi::Mpich, "gcc", "-O0");
    site.run("relive record -o A -- $MPIRUN -n 1 ./guest && relive locks A").expect_code(0);
    site.run(
        "touch out; relive record -o T -- $MPIRUN -n 1 ./guest deadlock > out & \
         until [ $(grep -o locked out | wc -l) = 2 ]; do sleep 0.05; done; kill $!; wait",
    );
    let found = site.run("relive locks T").expect_code(66).text();
    assert!(found.contains(&format!("openmp.c:{}", line_of("mpi/openmp.c", "/* deadlock */"))), "{found}");
}

#[test(long)]
fn a_race_between_openmp_threads_is_found_from_an_order_trace() {
    let place = format!("openmp.c:{} writes unguarded", line_of("mpi/openmp.c", "/* race */"));
    for compiler in ["gcc", "clang"] {
        let site = site(Mpi::Mpich, compiler, "-O1");
        site.run("relive record --order-only -o T -- $MPIRUN -n 2 ./guest unread-race").expect_code(0);
        let found = site.run("relive races --run-again --rank 1 T").expect_code(66).text();
        let found = found.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(found.contains(&place) || found.contains(&place.replace("writes", "reads")), "{compiler}: {found}");
    }
}
