//! Tests the replay of an order trace among other files and processors, and the size of such a trace.

use relive_testing::mpi::Mpi;
use relive_testing::site::expect_message;

fn a_file_of_the_recording_is_named_and_the_advice_works(mpi: Mpi) {
    let site = mpi.site_with("mpi/own_output.c");
    site.run("relive record --order-only -o T -- $MPIRUN -n 2 ./guest && echo precious >run.log && cp run.log copy")
        .expect_code(0);
    let diverged = site.run("relive replay --rank 0 T").expect_code(125);
    expect_message(&diverged, &["/run.log was created by the recording"]);
    assert!(!diverged.stderr.contains("data race"), "{}", diverged.stderr);
    site.run("cmp copy run.log.1").expect_code(0);
    let advice = diverged.stderr.lines().find_map(|line| line.split_once("to move the new files away: ")).unwrap().1;
    let replayed = site.run(&format!("{advice}; relive replay --repeat 2 T && ls run.log")).expect_code(0);
    assert_eq!(replayed.text(), "started\nrun.log\n");
}

fn a_team_keeps_its_size_on_fewer_processors(mpi: Mpi) {
    let site = mpi.site_with("mpi/team_size.c -fopenmp");
    site.run("unset OMP_NUM_THREADS; relive record --order-only -o T -- $MPIRUN --bind-to none -n 2 ./guest")
        .expect_code(0);
    let one = "taskset -c $(taskset -pc $$ | sed 's/.*[ ,-]//')";
    assert_eq!(
        site.run(&format!("{one} relive replay --rank 1 T && relive replay --rank 1 T")).expect_code(0).text(),
        "499500\n499500\n"
    );
}

for_both!(a_file_of_the_recording_is_named_and_the_advice_works(full), a_team_keeps_its_size_on_fewer_processors(full));

#[test(full)]
fn wildcard_receives_take_less_than_two_bits_each() {
    let site = Mpi::Mpich.site();
    site.write(
        "many.c",
        "#include <mpi.h>\nint main(void) { int rank, n; MPI_Init(0, 0); MPI_Comm_rank(MPI_COMM_WORLD, &rank);\n\
for (int i = 0; i < 200000; i++) if (rank) MPI_Send(&i, 1, MPI_INT, 0, 0, MPI_COMM_WORLD);\n\
else MPI_Recv(&n, 1, MPI_INT, MPI_ANY_SOURCE, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);\nMPI_Finalize(); }\n",
    );
    let line = "$MPICC -o many many.c && relive record --order-only -o T -- $MPIRUN -n 2 ./many && relive replay T && cat T/rank-0/p* | wc -c";
    let bytes: u32 = site.run(line).expect_code(0).text().trim().parse().unwrap();
    assert!(bytes < 200_000 / 4, "{bytes}");
}
