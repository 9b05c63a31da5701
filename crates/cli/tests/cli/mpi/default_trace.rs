//! Tests the default trace of a job: its inputs, its gaps, and `--run-again`.

use relive_testing::mpi::{Mpi, printed};
use relive_testing::needs;
use relive_testing::site::{Site, expect_message, messages};
use relive_testing::timed::TOOL_FAILED;

const ON_LIBRARY: &str = "on the real MPI library";

/// Records `command`, and checks that a replay prints the same and says nothing.
fn replays(site: &Site, command: &str) -> Vec<String> {
    let recorded = site.run(&format!("rm -rf T; relive record -o T -- $MPIRUN {command}")).expect_code(0);
    let replayed = site.run("relive replay T").expect_code(0);
    assert_eq!((replayed.text(), messages(&replayed)), (recorded.text(), vec![]), "{command}");
    messages(&recorded).into_iter().map(str::to_owned).collect()
}

fn every_kind_of_copy_is_regenerated(mpi: Mpi) {
    let site = mpi.site_with("mpi/copies.c");
    replays(&site, "-n 3 ./guest");
    assert_eq!(site.run("ls T/*/has-gaps | wc -l").text(), "3\n");
    let bytes = |trace| site.run(&format!("cat {trace}/*/p* | wc -c")).text().trim().parse::<u64>().unwrap();
    site.run("relive record --messages -o M -- $MPIRUN -n 3 ./guest").expect_code(0);
    assert!(bytes("T") * 10 < bytes("M"), "{} bytes with gaps, {} without", bytes("T"), bytes("M"));
}

fn memory_figures_and_uninitialised_bytes_replay(mpi: Mpi) {
    let site = mpi.site_with("mpi/surroundings.c");
    replays(&site, "-n 2 ./guest meminfo");
    site.run("rm -r T; relive record -o T -- $MPIRUN -n 2 ./guest stack").expect_code(0);
    assert_eq!(site.run("relive replay T").expect_code(0).text(), "got 7\n");
}

fn a_collector_does_not_scan_the_library(mpi: Mpi) {
    needs::LIBGC.require();
    let said = replays(&mpi.site_with("mpi/collector.c -lgc"), "-n 2 ./guest");
    assert!(said.len() == 1, "{said:?}");
}

fn a_handler_finds_the_same_stack_below_it(mpi: Mpi) {
    replays(&mpi.site_with("mpi/below_handler.c"), "-n 1 ./guest");
}

fn a_context_switch_inside_the_list_of_modules_replays(mpi: Mpi) {
    let site = mpi.site_with("mpi/modules.c");
    site.run("relive record --level serial -o T -- $MPIRUN -n 1 ./guest").expect_code(0);
    assert_eq!(site.run("relive replay T").expect_code(0).text(), "whole 0, stopped -7\n");
}

fn shared_windows_and_many_flushes_replay(mpi: Mpi) {
    let site = mpi.site_with("mpi/surroundings.c");
    replays(&site, "-n 3 ./guest shared");
    for job in ["flag", "flushes", "query"] {
        replays(&site, &format!("-n 2 ./guest {job}"));
    }
}

for_both!(
    every_kind_of_copy_is_regenerated,
    memory_figures_and_uninitialised_bytes_replay(full),
    a_collector_does_not_scan_the_library(full),
    a_handler_finds_the_same_stack_below_it(full),
    a_context_switch_inside_the_list_of_modules_replays(full),
    shared_windows_and_many_flushes_replay(full),
);

#[test(full)]
fn python_replays_beside_new_files_with_threads_and_without() {
    needs::MPI4PY.require();
    let site = Mpi::Open.site();
    let program = "from mpi4py import MPI\nimport ctypes, sys, threading\ntotal = MPI.COMM_WORLD.allreduce(1)\n\
        def write(): open('result.txt', 'w').write(str(total)); print('sum', total)\n\
        if MPI.COMM_WORLD.rank == 0: threading.Thread(target=write).start() if sys.argv[1:] else write()\n";
    site.write("sum.py", program);
    assert_eq!(replays(&site, "--bind-to none -n 2 /usr/bin/python3 sum.py").len(), 1);
    let said = replays(&site, "-n 2 /usr/bin/python3 sum.py threads");
    assert!(said.len() == 1, "{said:?}");
}

#[test(full)]
fn the_program_shares_neither_a_plug_in_nor_its_streams_with_the_library() {
    let site = Mpi::Mpich.site();
    site.run("cp \"$GUESTS\"/mpi/plug_in.cc . && c++ -DPLUG_IN -shared -fPIC -o plug_in.so plug_in.cc").expect_code(0);
    site.run("cp plug_in.so other.so && $MPICC -x c++ -rdynamic -o guest plug_in.cc -lstdc++").expect_code(0);
    assert_eq!(site.run("$MPIRUN -n 1 ./guest ./plug_in.so").expect_code(0).text(), "use 2\n");
    for opened in ["./plug_in.so", "./other.so"] {
        replays(&site, &format!("-n 1 ./guest {opened}"));
        assert_eq!(site.run("relive replay T").text(), "use 1\n");
    }
}

#[test(full)]
fn threads_use_a_local_static_from_before_their_start() {
    let site = Mpi::Mpich.site();
    site.run("$MPICC -x c++ -pthread -o guest \"$GUESTS\"/mpi/local_static.cc -lstdc++").expect_code(0);
    replays(&site, "-n 1 ./guest");
    assert_eq!(site.run("relive replay T").text(), "100001 100001\n");
}

#[test(full)]
fn the_threads_of_openblas_take_turns_or_get_one_warning() {
    needs::MPI4PY.require();
    needs::NUMPY.require();
    let site = Mpi::Open.site().with_variable("OPENBLAS_NUM_THREADS", "2");
    site.write(
        "product.py",
        "from mpi4py import MPI\nimport numpy\nif MPI.COMM_WORLD.rank == 0: print(numpy.ones(9).sum())\n",
    );
    let job = "--bind-to none -n 2 /usr/bin/python3 product.py";
    assert_eq!(replays(&site, job).len(), 1);
    let parallel = site.run(&format!("relive record --level sync -o P -- $MPIRUN {job}")).expect_code(0);
    let said = messages(&parallel);
    assert!(said.len() == 2 && said[0].contains("OpenBLAS run in parallel"), "{said:?}");
}

#[test(full)]
fn threads_with_atomics_replay_by_default() {
    let site = Mpi::Mpich.site();
    let build = "cp \"$GUESTS\"/mpi/task_counter.c t.c && $MPICC -g -DLOCKED -pthread -o locked t.c \
        && $MPICC -g -pthread -o own t.c && $MPICC -g -DLIBRARY -shared -fPIC -pthread -o libtasks.so t.c \
        && strip -o stripped locked && $MPICC -g -DUSER -o user t.c $PWD/libtasks.so";
    site.run(build).expect_code(0);
    for program in ["locked", "own", "user", "stripped"] {
        assert_eq!(replays(&site, &format!("-n 2 ./{program}")).len(), 1, "{program}");
    }
}

#[test(full)]
fn a_divergence_of_parallel_threads_suggests_to_run_the_job_again() {
    let site = Mpi::Open.site();
    site.run("cp \"$GUESTS\"/mpi/needs_library.c n.c && $MPICC -s -pthread -o guest n.c").expect_code(0);
    site.run("relive record --level=sync -o T -- $MPIRUN -n 2 ./guest").expect_code(0);
    let diverged = site.run("relive replay T").expect_code(TOOL_FAILED);
    let advice = diverged.stderr.lines().find_map(|line| line.split_once("its files again: ")).expect("advice").1;
    let replayed = site.run(advice).expect_code(0);
    expect_message(&replayed, &[ON_LIBRARY]);
    assert_eq!(replayed.text(), "begins\nends\n");
    // That success changes nothing for a replay without the flag.
    assert!(!site.run("relive replay T").expect_code(TOOL_FAILED).stderr.contains(ON_LIBRARY));
}

#[test(full)]
fn only_run_again_brings_the_outputs_back_and_it_names_them_first() {
    let site = Mpi::Mpich.site_with("mpi/surroundings.c");
    site.run("mkdir work; cd work; echo 20 > input; relive record -o ../T -- $MPIRUN -n 2 $OLDPWD/guest files")
        .expect_code(0);
    site.run("echo mine > work/output; rm work/parallel").expect_code(0);
    for replay in ["relive replay T", "$MPIRUN -n 2 relive replay T"] {
        let replayed = site.run(replay).expect_code(0);
        assert_eq!((replayed.text(), messages(&replayed)), ("sum 40\n".to_owned(), vec![]), "{replay}");
        assert_eq!(site.run("cat work/output; ls work").text(), "mine\ninput\noutput\n");
    }
    for replay in ["relive replay -q --run-again T", "$MPIRUN -n 2 relive replay --run-again T"] {
        let replayed = site.run(&format!("echo mine > work/output; rm -f work/parallel; {replay}")).expect_code(0);
        let said = messages(&replayed);
        assert!(said.len() == 2 && said[0].contains(ON_LIBRARY) && said[1].ends_with("/work/output"), "{said:?}");
        assert_eq!(site.run("cat work/output; wc -c < work/parallel").text(), "40\n8\n");
    }
    for replay in ["relive replay --run-again T", "$MPIRUN -n 2 relive replay --run-again T"] {
        let refused = site.run(&format!("echo 300 > work/input; echo mine > work/output; {replay}"));
        expect_message(&refused.expect_code(TOOL_FAILED), &["/work/input has another size", "restore"]);
        assert_eq!(site.run("cat work/output").text(), "mine\n");
    }
    assert_eq!(site.run("rm -r work; relive replay T").expect_code(0).text(), "sum 40\n");
    expect_message(&site.run("relive replay --run-again T").expect_code(TOOL_FAILED), &["folder no longer exists"]);
}

#[test(full)]
fn a_rerun_that_diverges_names_the_replay_from_the_inputs() {
    let site = Mpi::Mpich.site_with("mpi/surroundings.c");
    site.run("echo 20 > input; relive record -o T -- $MPIRUN -n 2 ./guest files").expect_code(0);
    let same_version = "cp -p input old; echo 21 > input; touch -r old input; rm output";
    let diverged = site.run(&format!("{same_version}; relive replay --run-again T")).expect_code(TOOL_FAILED);
    let advice = diverged.stderr.lines().find_map(|line| line.split_once("without files: ")).expect("advice").1;
    assert_eq!(site.run(advice).expect_code(0).text(), "sum 40\n");
}

#[test(full)]
fn another_build_follows_the_recorded_order() {
    let site = Mpi::Mpich.site_with("mpi/threads.c");
    let recorded = site.run("relive record -o T -- $MPIRUN -n 3 ./guest").expect_code(0).text();
    site.write(
        "more.c",
        "#include <stdio.h>\n__attribute__((constructor)) static void f(void) { fclose(fopen(\"new\", \"w\")); }\n",
    );
    site.run("$MPICC -O0 -pthread -o guest \"$GUESTS\"/mpi/threads.c more.c").expect_code(0);
    for replay in ["relive replay --allow-rebuilt T", "relive replay --allow-rebuilt --rank 0 T"] {
        expect_message(&site.run(&format!("rm -f new; {replay}")).expect_code(TOOL_FAILED), &["add --run-again"]);
        assert!(!site.path("new").exists());
        assert_eq!(site.run(&format!("{replay} --run-again")).expect_code(0).text(), recorded, "{replay}");
    }
    assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded);
}

#[test(full)]
fn a_rank_with_gaps_is_packed_and_analysed_without_a_launcher() {
    let site = Mpi::Mpich.site_with("mpi/copies.c");
    let recorded = site.run("relive record -o T -- $MPIRUN -n 3 ./guest && rm T/job.json guest").expect_code(0).text();
    expect_message(
        &site.run("relive replay T/rank-0").expect_code(TOOL_FAILED),
        &["name the job's folder and add --rank 0"],
    );
    expect_message(&site.run("relive races --rank 0 T").expect_code(0), &["regenerate the large messages of rank 0"]);
    assert_eq!(site.run("echo T/*/regenerated").text(), "T/rank-0/regenerated\n");
    site.run("relive locks T").expect_code(0);
    assert_eq!(site.run("$MPIRUN -n 3 relive replay T").expect_code(0).text(), recorded);
    let packed = site.run("relive pack --rank 0 T && rm -r T && relive replay T-rank-0.relive").expect_code(0);
    assert_eq!(packed.text(), recorded);
}

#[test(full)]
fn a_budget_stores_the_first_messages_and_the_spool_stays_small() {
    let site = Mpi::Mpich.site_with("mpi/surroundings.c");
    // The sender is done with its 400 MiB long before the receiver, unless it waits.
    site.run("RELIVE_MPI_BUDGET=4000000 relive record -o T -- $MPIRUN -n 2 ./guest stream").expect_code(0);
    let has_gaps = |rank: usize| site.stats("T")["ranks"][rank]["has_gaps"].as_bool();
    assert_eq!([has_gaps(0), has_gaps(1)], [Some(false), Some(true)]);
    let watch = "while sleep 0.02; do du -sm \"$XDG_CACHE_HOME\"/relive/.replay-* 2>/dev/null; done > sizes &";
    let line = format!(
        "export XDG_CACHE_HOME=$PWD/cache; {watch} relive replay T && kill $! && sort -n sizes | tail -1 | cut -f1"
    );
    let text = site.run(&line).expect_code(0).text();
    let most: u64 = text.lines().last().unwrap().parse().unwrap();
    assert!(most < 40, "the spool had {most} MiB");
}

#[test(full)]
fn a_sender_that_is_far_ahead_goes_on_if_the_others_wait_for_it() {
    replays(&Mpi::Mpich.site_with("mpi/surroundings.c"), "-n 3 ./guest detour");
}

#[test(full)]
fn a_gap_whose_sender_is_cut_short_ends_the_replay_with_a_line() {
    let site = Mpi::Mpich.site_with("mpi/surroundings.c");
    expect_message(
        &site.run("relive record -o T -- $MPIRUN -n 2 ./guest refused").expect_code(0),
        &["the recording of rank 0 ends here"],
    );
    let ended = site.run("relive replay --rank 1 T").expect_code(TOOL_FAILED);
    expect_message(&ended, &["MPI_File_write_shared cannot be replayed"]);
    expect_message(&ended, &["MPI_Recv needs a message of rank 0"]);
    // A limit on the size of files ends the sender's trace as a full disk would. UCX's POSIX shared memory would exceed it
    // too, and over TCP, MPICH 4.0 now and then hangs in MPI_Finalize, also without relive.
    let limited = "sh -c 'ulimit -f 4000; exec ./guest many' : -n 1 ./guest many";
    site.run(&format!("UCX_TLS=sysv,self relive record -o F -- $MPIRUN -n 1 {limited}")).expect_code(0);
    let ended = site.run("relive replay F").expect_code(TOOL_FAILED);
    expect_message(&ended, &["MPI_Recv needs a message of rank 0", "its trace is cut short"]);
}

fn a_rank_that_is_killed_inside_a_send_has_described_it(mpi: Mpi) {
    let site = mpi.site_with("mpi/surroundings.c");
    let recorded = site.run("relive record -o T -- $MPIRUN -n 2 ./guest abort").expect_code(5);
    let replayed = site.run("relive replay T").expect_code(5);
    assert_eq!(printed(&replayed), printed(&recorded));
    expect_message(&replayed, &["rank 1 called MPI_Abort with 5", "as recorded"]);
}

for_both!(a_rank_that_is_killed_inside_a_send_has_described_it(full));
