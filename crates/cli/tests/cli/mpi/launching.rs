//! The ways to start a job: relive under the launcher, several programs, few processors, several hosts, and no
//! launcher.

use relive_testing::mpi::Mpi;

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

#[test(full)]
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

#[test(full)]
fn ranks_on_two_hosts_write_to_local_folders_that_are_joined() {
    let site = Mpi::Open.site_with("mpi/receives.c");
    let on_two_hosts = |line: &str| site.run(&format!("\"$GUESTS\"/mpi/two_hosts.sh {line}"));
    let launcher =
        "$MPIRUN --mca plm_rsh_agent $PWD/remote --mca pml ob1 --mca btl tcp,self --host 10.0.0.1:2,10.0.0.2:2 -n 4";
    let rank = "sh -c 'exec relive record -o on-$(hostname) -- ./guest'";
    let recorded = on_two_hosts(&format!("{launcher} {rank}")).expect_code(0).text();
    assert_eq!(site.run("ls on-beta | grep rank").text(), "rank-2\nrank-3\n");
    site.run("mkdir T && cp -r on-alpha/* T && cp -r on-beta/* T").expect_code(0);
    let stats = site.stats("T");
    assert_eq!([&stats["ranks"][1]["host"], &stats["ranks"][2]["host"]], ["alpha", "beta"]);
    assert_eq!(on_two_hosts("relive replay T").expect_code(0).text(), recorded);
    assert_eq!(site.run("$MPIRUN -n 4 relive replay T").expect_code(0).text(), recorded);
}
