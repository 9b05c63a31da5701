//! Tests that a replay reports other output and other sent data, and accepts harmless differences.

use relive_testing::mpi::Mpi;
use relive_testing::site::{expect_message, line_of};
use relive_testing::timed::TOOL_FAILED;

#[test(full)]
fn output_in_pieces_is_checked_and_a_bad_address_is_only_an_error() {
    let site = Mpi::Mpich.site_with("mpi/parser.c");
    for line in ["seq 10000 >numbers; relive record --order-only -o T -- $MPIRUN -n 1 ./guest", "relive replay T"] {
        assert_eq!(site.run(line).expect_code(0).text(), "sum 50005000\n");
    }
    let other = site.run("sed -i 1s/1/2/ numbers; relive replay T");
    expect_message(&other.expect_code(TOOL_FAILED), &[r#"differs from the recording: "sum 50005001""#]);
}

#[test(full)]
fn other_output_is_a_divergence_unless_the_launch_explains_it() {
    let site = Mpi::Mpich.site_with("mpi/verdicts.c");
    site.run("PALS_APID=first relive record --order-only -o T -- $MPIRUN -prepend-rank -n 2 ./guest output")
        .expect_code(0);
    let elsewhere = "hostname localhost; PALS_APID=second relive replay T";
    let text = site.run(elsewhere).expect_code(0).text();
    assert!(text.contains("on localhost") && text.contains("application second"), "{text}");
    for command in ["locks --run-again", "races --run-again --rank 1"] {
        let line = format!("touch file; PALS_APID=third relive {command} T");
        let report = r#"rank 1, line 2 of its standard output differs from the recording: "file: 1""#;
        expect_message(&site.run(&line).expect_code(TOOL_FAILED), &[report]);
        site.run(&format!("{line} --allow-other-data")).expect_code(0);
    }
    // What those commands have kept does not pass for checked.
    site.run("PALS_APID=third relive locks --run-again T").expect_code(TOOL_FAILED);
    expect_message(&site.run("relive replay --rank 1 T").expect_code(0), &["with --allow-other-data"]);
}

#[test(full)]
fn what_a_child_writes_to_a_pipe_inside_the_rank_is_no_output() {
    let site = Mpi::Mpich.site();
    site.run("echo a > file; relive record --order-only -o T -- $MPIRUN -n 2 sh -c 'word=$(cat file); echo done'")
        .expect_code(0);
    assert_eq!(site.run("echo b > file; relive replay T").expect_code(0).text(), "done\ndone\n");
}

#[test(full)]
fn a_descendant_with_the_same_pid_leaves_the_exit_handlers_of_the_library_to_the_rank() {
    let site = Mpi::Mpich.site_with("mpi/same_pid.c");
    site.run("cc -DPLUGIN -shared -fPIC -o plugin.so \"$GUESTS\"/mpi/same_pid.c").expect_code(0);
    // In a namespace of its own the rank has a small ID, which its descendants soon reach.
    let line = "unshare --pid --fork --mount-proc relive record --messages -o T -- $MPIRUN -n 1 ./guest";
    let recorded = site.run(line).expect_code(0);
    assert_eq!(recorded.stderr.matches("the library's exit handler").count(), 1, "{}", recorded.stderr);
}

fn only_the_padding_of_long_double_may_differ(mpi: Mpi) {
    let site = mpi.site_with("mpi/verdicts.c");
    site.run("relive record --order-only -o T -- $MPIRUN -n 2 ./guest padding && touch file && relive replay T")
        .expect_code(0);
    let replayed = site.run("touch more; relive replay T").expect_code(TOOL_FAILED);
    expect_message(&replayed, &["MPI_Bcast, received other data"]);
}

for_both!(only_the_padding_of_long_double_may_differ(full));

#[test(full)]
fn a_rank_that_replays_alone_must_send_the_recorded_data() {
    let site = Mpi::Mpich.site_with("mpi/verdicts.c");
    let cases = [
        ("send", "MPI_Send"),
        ("reduce", "MPI_Reduce"),
        ("in-place", "MPI_Allreduce"),
        ("persistent", "MPI_Start"),
        ("written", "MPI_File_write_at"),
    ];
    for (kind, _) in cases {
        site.run(&format!("relive record --messages -o {kind} -- $MPIRUN -n 2 ./guest {kind}")).expect_code(0);
    }
    site.run("sed -i s/marker=A/marker=B/ guest").expect_code(0);
    for (kind, function) in cases {
        let line = format!("relive replay --allow-rebuilt --rank 0 {kind}");
        let place = format!("verdicts.c:{} ", line_of("mpi/verdicts.c", &format!("{function}(")));
        expect_message(&site.run(&line).expect_code(TOOL_FAILED), &[function, "sends other data", &place]);
        site.run(&format!("{line} --allow-other-data")).expect_code(0);
    }
}

#[test(full)]
fn damaged_hashes_of_the_output_are_named() {
    let site = Mpi::Mpich.site();
    site.run("relive record --order-only -o T -- $MPIRUN -n 2 echo hi && truncate -s 8 T/rank-0/stdout.lines")
        .expect_code(0);
    expect_message(&site.run("relive replay T").expect_code(TOOL_FAILED), &["rank-0/stdout.lines is damaged"]);
    site.run("relive replay --allow-other-data T").expect_code(0);
}

fn the_last_words_of_a_rank_and_its_fields_are_compared(mpi: Mpi) {
    let site = mpi.site_with("mpi/verdicts.c");
    let cases = [
        ("abort", 3, r#"standard output differs from the recording: "counts 11 1""#),
        ("abort-stderr", 3, r#"standard error differs from the recording: "counts 11 1""#),
    ];
    for (kind, code, report) in cases {
        site.run(&format!("rm -f file; relive record --order-only -o {kind} -- $MPIRUN -n 2 ./guest {kind}"))
            .expect_code(code);
        site.run(&format!("relive replay {kind}")).expect_code(code);
        let replayed = site.run(&format!("touch file; relive replay {kind}")).expect_code(TOOL_FAILED);
        // The report may follow the rank's unfinished line.
        assert!(replayed.stderr.contains(report), "{}", replayed.stderr);
        expect_message(&replayed, &["/file did not exist"]);
        expect_message(&replayed, &["relive record --messages"]);
        assert!(!replayed.stderr.contains("threads") && !replayed.stderr.contains("data race"), "{}", replayed.stderr);
    }
}

for_both!(the_last_words_of_a_rank_and_its_fields_are_compared(full));
