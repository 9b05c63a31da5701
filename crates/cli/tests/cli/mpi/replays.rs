//! Tests that each family of recorded MPI calls replays with the recorded output, although that output differs from run
//! to run.

use relive_testing::long;
use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::repetitions;
use relive_testing::site::{Site, expect_message, messages};

const REPLAYS_LONG: usize = 20;

/// Records `command` as an order trace and by default, and replays each in every way. Rank 0 prints all the output.
fn check(site: &Site, command: &str) -> String {
    let record =
        |options: &str| site.run(&format!("relive record {options} -- $MPIRUN -n 3 {command}")).expect_code(0).text();
    let (first, second) = (record("--order-only -o O"), record("-o T"));
    assert_ne!(first, second, "two recordings of {command} differ");
    let replayed = site.run("relive replay --rank 0,1,2 T").expect_code(0);
    assert_eq!((replayed.text(), messages(&replayed)), (second.clone(), vec![]), "{command} from its inputs");
    for number in 1..=repetitions(1, REPLAYS_LONG) {
        for (replay, recorded) in [("relive replay O", &first), ("relive replay --run-again T", &second)] {
            let replayed = site.run(replay).expect_code(0);
            assert_eq!(&replayed.text(), recorded, "replay {number} of {command}: {}", replayed.line);
            expect_message(&replayed, &["reads and writes its files again"]);
        }
    }
    assert_eq!(site.run("relive replay --rank 0 O").expect_code(0).text(), first, "rank 0 of {command} alone");
    first
}

fn guest(mpi: Mpi, sources: &str) {
    check(&mpi.site_with(sources), "./guest");
}

fn receives_and_probes(mpi: Mpi) {
    guest(mpi, "mpi/receives.c");
}

fn tests_waits_and_cancellations(mpi: Mpi) {
    guest(mpi, "mpi/completions.c");
}

fn collectives_callbacks_and_files(mpi: Mpi) {
    guest(mpi, "mpi/collectives.c");
}

fn clocks_and_seeds(mpi: Mpi) {
    guest(mpi, "mpi/values.c");
}

fn several_threads_in_mpi(mpi: Mpi) {
    guest(mpi, "mpi/threads.c");
}

fn athapascan_figures(mpi: Mpi) {
    let output = check(&mpi.site_with("athapascan/*.c"), "./guest");
    for figure in 11..=14 {
        assert!(output.contains(&format!("figure-{figure}: ")), "{output}");
    }
}

fn threads_and_callbacks_at_the_serial_level(mpi: Mpi) {
    for sources in ["mpi/threads.c", "mpi/collectives.c"] {
        let site = mpi.site_with(sources);
        for _ in 0..repetitions(1, REPLAYS_LONG) {
            let recorded = site.run("rm -rf T; relive record --level serial -o T -- $MPIRUN -n 3 ./guest");
            assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded.expect_code(0).text(), "{sources}");
        }
    }
}

fn deterministic_calls_and_failed_tests_take_no_room(mpi: Mpi) {
    let site = mpi.site_with("mpi/polls.c");
    let rank_0 = |name: &str, arguments: &str| {
        site.run(&format!("relive record --order-only -o {name} -- $MPIRUN -n 2 ./guest {arguments}")).expect_code(0);
        let stats = site.stats(name);
        ["log_bytes", "failed_tests", "wildcards"].map(|key| stats["ranks"][0][key].as_u64().expect("a count"))
    };
    let [base, ..] = rank_0("base", "1 100000 0");
    let [bytes, failed, _] = rank_0("polls", "1000000 200000 0");
    assert!(failed >= 1_000_000 && bytes < base + 150, "{bytes} bytes for {failed} tests, {base} without");
    let [bytes, _, wildcards] = rank_0("wild", "1 100000 100000");
    assert!(wildcards >= 100_000 && bytes < base + 2 * 100_000, "{bytes} bytes for {wildcards} wildcards");
    site.run("relive replay polls").expect_code(0);
}

for_both!(
    receives_and_probes(full),
    tests_waits_and_cancellations(full),
    collectives_callbacks_and_files(full),
    clocks_and_seeds,
    several_threads_in_mpi(full),
    threads_and_callbacks_at_the_serial_level(full),
    athapascan_figures(full),
    deterministic_calls_and_failed_tests_take_no_room(full),
);

/// Each implementation has two Fortran bindings. Without `RELIVE_LONG=1` each gets one of them.
fn fortran(mpi: Mpi, compiler: &str, bindings: [&str; 2]) {
    needs::program("gfortran").require();
    for binding in bindings.into_iter().take(if long() { 2 } else { 1 }) {
        let site = mpi.site();
        site.run(&format!("{compiler} -g {binding} -o guest \"$GUESTS\"/mpi/fortran.F90")).expect_code(0);
        check(&site, "./guest");
    }
}

#[test(full)]
fn fortran_with_open_mpi() {
    fortran(Mpi::Open, "mpif90.openmpi", ["", "-DF08"]);
}

#[test(long)]
fn fortran_with_mpich() {
    fortran(Mpi::Mpich, "mpif90.mpich", ["-DF08", ""]);
}

#[test(long)]
fn mpi4py() {
    needs::MPI4PY.require();
    check(&Mpi::Open.site(), "/usr/bin/python3 \"$GUESTS\"/mpi/workers.py");
}

#[test(long)]
fn numpy_with_its_threads_is_loaded_after_mpi_init() {
    needs::MPI4PY.require();
    needs::NUMPY.require();
    let site = Mpi::Open.site().with_variable("OPENBLAS_NUM_THREADS", "2");
    let program = "from mpi4py import MPI\nimport numpy\nmatrix = numpy.random.rand(300, 300)\n\
        total = MPI.COMM_WORLD.allreduce((matrix @ matrix).sum())\nif MPI.COMM_WORLD.rank == 0: print(total)\n";
    site.write("matrices.py", program);
    // Without -I the listing of the script's folder is an input, which the second trace changes.
    let job = "$MPIRUN -n 3 --bind-to none /usr/bin/python3 -I matrices.py";
    for (options, trace) in [("--order-only", "O"), ("", "S")] {
        let recorded = site.run(&format!("relive record {options} -o {trace} -- {job}")).expect_code(0).text();
        assert_eq!(site.run(&format!("relive replay {trace}")).expect_code(0).text(), recorded, "{options}");
    }
    // A parallel trace does not promise a replay from its inputs, but it replays on the library.
    for ranks in ["", "--rank 0", "--rank 0,1,2"] {
        let replay = &format!("relive replay --run-again {ranks} T");
        let recorded = site.run(&format!("rm -rf T; relive record --parallel -o T -- {job}")).expect_code(0);
        expect_message(&recorded, &["the threads of OpenBLAS run in parallel", "by default they take turns"]);
        assert_eq!(site.run(replay).expect_code(0).text(), recorded.text(), "{replay}");
    }
}

#[test]
fn a_program_without_mpi_finds_no_mpi_symbol() {
    let site = Mpi::Mpich.site();
    let plain = site.run("cc -o weak \"$GUESTS\"/mpi/weak.c && ./weak").expect_code(0).text();
    assert_eq!(plain.matches("null").count(), 3, "{plain}");
    for line in ["relive record -o A -- ./weak", "relive record -o B -- $MPIRUN -n 1 ./weak"] {
        assert_eq!(site.run(line).expect_code(0).text(), plain, "{line}");
    }
}
