//! The ways to start a job: relive under the launcher, several programs, few processors, several hosts, and no
//! launcher.

use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::{Site, expect_message};
use relive_testing::timed::TOOL_FAILED;

/// The value in Open MPI's `mpi.h`.
const MPI_ERR_RANK: i32 = 6;

fn relive_runs_under_the_launcher(mpi: Mpi) {
    let site = mpi.site_with("mpi/receives.c");
    let recorded = site.run("$MPIRUN -n 4 relive record -o T -- ./guest").expect_code(0).text();
    assert_eq!(site.run("$MPIRUN -n 4 relive replay T").expect_code(0).text(), recorded);
    let on_one_processor = "taskset -c $(awk '/Cpus_allowed_list/ { print $2 + 0 }' /proc/self/status) relive replay T";
    assert_eq!(site.run(on_one_processor).expect_code(0).text(), recorded);
}

for_both!(relive_runs_under_the_launcher(full));

#[test(long)]
fn a_job_of_several_programs_goes_into_the_store() {
    let site = Mpi::Mpich.site_with("mpi/receives.c");
    let recorded = site.run("relive record $MPIRUN -n 1 ./guest : -n 2 sh -c 'exec ./guest'").expect_code(0).text();
    assert_eq!(site.run("relive replay --repeat 2").expect_code(0).text(), recorded);
    let second = site.run("$MPIRUN -n 3 relive record ./guest").expect_code(0).text();
    assert_eq!(site.run("relive replay latest").expect_code(0).text(), second);
    let listed = site.run("relive ls").expect_code(0).text();
    assert!(listed.contains("guest-1 ") && listed.contains("guest-job-") && !listed.contains("unreadable"), "{listed}");
    assert_eq!(site.run("relive rm --all && ls store").expect_code(0).text(), "");
}

#[test(full)]
fn a_program_without_a_launcher_is_one_rank() {
    let site = Mpi::Open.site_with("mpi/bytes.c");
    for (options, trace) in [("", "A"), ("--order-only", "B")] {
        // Without a rank 1 the program ends in the library's error handler, which exits with the error class.
        site.run(&format!("relive record {options} -o {trace} -- ./guest word")).expect_code(MPI_ERR_RANK);
        site.run(&format!("relive replay {trace}")).expect_code(MPI_ERR_RANK);
    }
}

#[test(long)]
fn ranks_on_two_hosts_write_to_local_folders_that_are_joined() {
    let site = Mpi::Open.site_with("mpi/receives.c");
    let on_two_hosts = |line: &str| site.run(&format!("\"$GUESTS\"/mpi/two_hosts.sh {line}"));
    let launcher = "$MPIRUN -x RELIVE_MPI_BUDGET --mca plm_rsh_agent $PWD/remote --mca pml ob1 --mca btl tcp,self --host 10.0.0.1:2,10.0.0.2:2 -n 4";
    let rank = "sh -c 'exec relive record -o on-$(hostname) -- ./guest'";
    let recorded = on_two_hosts(&format!("{launcher} {rank}")).expect_code(0).text();
    assert_eq!(site.run("ls on-beta | grep rank").text(), "rank-2\nrank-3\n");
    let copies_of_libc = site.run("stat -c %i on-beta/*/libc.so* | sort | uniq -c").text();
    assert!(copies_of_libc.trim().starts_with("2 ") && copies_of_libc.lines().count() == 1, "{copies_of_libc}");
    site.run("mkdir T && cp -r on-alpha/* T && cp -r on-beta/* T").expect_code(0);
    let stats = site.stats("T");
    assert_eq!([&stats["ranks"][1]["host"], &stats["ranks"][2]["host"]], ["alpha", "beta"]);
    for replay in ["relive replay T", "$MPIRUN -n 4 relive replay T"] {
        assert_eq!(site.run(replay).expect_code(0).text(), recorded, "{replay}");
    }
    site.run("rm -rf on-*; cp -r T on-alpha; cp -r T on-beta").expect_code(0);
    let on_library = "relive replay --run-again T".to_owned();
    let shared = format!("{launcher} relive replay T");
    let apart = |flag| format!("{launcher} sh -c 'exec relive replay {flag} on-$(hostname)'");
    expect_message(&on_two_hosts(&apart("")).expect_code(125), &["share no folder", "add --run-again"]);
    for (replay, runs_again) in [(on_library, true), (shared, false), (apart("--run-again"), true)] {
        let replayed = on_two_hosts(&replay).expect_code(0);
        assert_eq!(
            (replayed.text(), replayed.stderr.contains("real MPI library")),
            (recorded.clone(), runs_again),
            "{replay}"
        );
    }
}

#[test(full)]
fn the_program_is_found_behind_any_options() {
    let site = Mpi::Mpich.site();
    site.run("mkdir below; cp /bin/echo below/inner; cp /bin/echo bare").expect_code(0);
    for command in [
        "$MPIRUN -n 2 -genv A=1 ./bare",
        "$MPIRUN -np=2 ./bare",
        "$MPIRUN -n 2 -ppn 2 -wdir below ./inner",
        "$MPIRUN -pmi-port -n 2 ./bare",
        "$MPIRUN -n 2 bare",
    ] {
        let both = site.run(&format!("relive record -- {command} input && relive replay")).expect_code(0);
        assert_eq!(both.text(), "input\n".repeat(4), "{command}");
    }
}

#[test]
fn a_launcher_that_starts_no_rank_is_a_failure() {
    let recorded = Site::new().run("cp /bin/true mpirun; relive record -- ./mpirun -n 2 date").expect_code(TOOL_FAILED);
    expect_message(&recorded, &["rank 0 was not recorded"]);
}

#[test]
fn record_waits_for_a_rank_that_outlives_its_launcher() {
    let site = Site::new();
    site.write("mpirun", "#!/bin/sh\nPMI_RANK=0 PMI_SIZE=1 \"$@\" &\ncat started\nexit 1\n");
    let record = "relive record -o T -- ./mpirun sh -c 'echo > started; exec sleep 1000'";
    let stats = site.json(&format!("chmod +x mpirun; mkfifo started; {record} >&2; cat T/rank-0/manifest.json"));
    assert_eq!((&stats["state"], &stats["mpi"]["terminated"]), (&"complete".into(), &true.into()));
}

#[test(long)]
fn srun_starts_a_job_on_either_side_of_relive() {
    needs::ROOT.require();
    needs::program("slurmctld").require();
    let site = Mpi::Mpich.site_with("mpi/receives.c").with_variable("SRUN", "srun --mpi=pmi2 -n3");
    let commands = "set -e; relive record -o A -- $SRUN ./guest > a; relive replay A > a.again
        $SRUN relive record -o B ./guest > b; $SRUN relive replay B > b.again";
    site.run(&format!("\"$GUESTS\"/mpi/slurm.sh '{commands}'")).expect_code(0);
    site.run("test -s a && cmp a a.again && test -s b && cmp b b.again").expect_code(0);
    assert_eq!(site.stats("A")["ranks"].as_array().map(Vec::len), Some(3));
}

#[test]
fn a_job_that_reaches_its_timeout_fails_whatever_its_launcher_returns() {
    let site = Site::new();
    site.write("mpirun", "#!/bin/sh\ntrap 'exit 0' TERM\nwhile :; do sleep 0.1; done\n");
    site.run("chmod +x mpirun; relive record --chaos --timeout 300ms -- ./mpirun -n 2 date").expect_code(143);
}

#[test(full)]
fn a_replay_kills_a_launcher_that_outlives_its_ranks() {
    let site = Mpi::Mpich.site_with("mpi/receives.c");
    site.write("mpirun", "#!/bin/sh\n$MPIRUN \"$@\" || exit\nif test -p stuck; then read -r line < stuck; fi\n");
    let recorded = site.run("chmod +x mpirun; relive record --order-only -o T -- ./mpirun -n 3 ./guest").expect_code(0);
    let replayed = site.run("mkfifo stuck; relive replay T").expect_code(0);
    assert_eq!(replayed.text(), recorded.text());
    expect_message(&replayed, &["the MPI launcher did not exit after its ranks, and was killed"]);
}

#[test(long)]
fn the_launchers_and_options_of_open_mpi_5_start_a_job() {
    let site = Mpi::Open5.site_with("mpi/receives.c");
    let prterun = "$(dirname $MPICC)/prterun --allow-run-as-root --map-by :oversubscribe";
    for launcher in [prterun, "$MPIRUN --prepend-env 'EXTRA[:]' /lib"] {
        let recorded = site.run(&format!("rm -rf T; relive record -o T -- {launcher} -n 3 ./guest")).expect_code(0);
        assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded.text(), "{launcher}");
        assert_eq!(site.run("relive replay --run-again T").expect_code(0).text(), recorded.text(), "{launcher}");
    }
}

#[test]
fn each_job_of_a_script_gets_a_trace() {
    let site = Mpi::Mpich.site_with("mpi/no_requests.c");
    let script = "$MPIRUN --version > version\n$MPIRUN -n 2 ./guest > log 2>&1\n\
        $MPIRUN -n 1 relive record -q -o own -- ./guest > /dev/null\ncd /\n$MPIRUN -n 1 sh -c 'exit 3'\necho $?\nexit 4\n";
    site.write("run.sh", script);
    let recorded = site.run("relive record -o T -- sh run.sh").expect_code(4);
    assert_eq!(recorded.text(), "3\n");
    expect_message(&recorded, &["T-job-1 (2 ranks)"]);
    expect_message(&recorded, &["T-job-2 (1 rank"]);
    assert_eq!(site.run("test -s version && test -d own/rank-0 && cat log").expect_code(0).text(), "1 1 1 1 1\n");
    assert_eq!(site.run("relive replay T-job-1").expect_code(0).text(), "1 1 1 1 1\n");
    assert_eq!(site.run("relive replay T").expect_code(4).text(), "3\n");

    site.run("relive record -- sh -c 'exec $MPIRUN -n 2 ./guest'").expect_code(0);
    assert_eq!(site.run("relive replay").expect_code(0).text(), "1 1 1 1 1\n", "the job is the latest trace");
}
