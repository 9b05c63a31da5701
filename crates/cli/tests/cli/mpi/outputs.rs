//! Tests that a replay from the inputs gives the program each output of a call, also in unusual calls.

use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::{Site, messages};
use relive_testing::timed::TOOL_FAILED;

/// Returns what `./guest` prints natively, in a recording and in its replay.
fn same_output(site: &Site) -> String {
    let native = site.run("$MPIRUN -n 2 ./guest").expect_code(0).text();
    assert_eq!(site.run("rm -rf T; relive record -o T -- $MPIRUN -n 2 ./guest").expect_code(0).text(), native);
    let replayed = site.run("relive replay T").expect_code(0);
    assert_eq!((replayed.text(), messages(&replayed)), (native.clone(), vec![]));
    native
}

fn empty_arrays_of_requests(mpi: Mpi) {
    assert_eq!(same_output(&mpi.site_with("mpi/no_requests.c")), "1 1 1 1 1\n");
}

fn attributes_in_fortran(mpi: Mpi, compiler: &str) {
    needs::program("gfortran").require();
    let site = mpi.site();
    for (binding, lines) in [("", 7), ("-DF08", 6)] {
        site.run(&format!("{compiler} -g {binding} -o guest \"$GUESTS\"/mpi/attributes.F90")).expect_code(0);
        assert_eq!(same_output(&site).lines().count(), lines, "{binding}");
    }
}

fn the_rest_of_a_buffer_in_place(mpi: Mpi) {
    same_output(&mpi.site_with("mpi/scribbled.c"));
}

for_both!(empty_arrays_of_requests(full), the_rest_of_a_buffer_in_place(full));

#[test(full)]
fn an_attribute_of_fortran_in_c() {
    needs::program("gfortran").require();
    for (mpi, compiler) in [(Mpi::Open, "mpif90.openmpi"), (Mpi::Mpich, "mpif90.mpich")] {
        let site = mpi.site();
        site.run(&format!("$MPICC -c $GUESTS/mpi/two_languages.c && {compiler} -o guest two_languages.o"))
            .expect_code(0);
        assert_eq!(same_output(&site), "41\n");
    }
}

#[test(full)]
fn an_operator_of_the_bindings_for_cxx_ends_the_recording_and_not_the_program() {
    let site = Mpi::Mpich.site();
    let operator = "void add(const void *in, void *out, int, const MPI::Datatype &) { *(int *)out += *(int *)in; }";
    let main = "MPI::Init(); MPI::Op op; op.Init(add, true); int one = 1, sum; \
        MPI::COMM_WORLD.Allreduce(&one, &sum, 1, MPI::INT, op); MPI::Finalize(); return sum - 2;";
    site.write("main.cc", &format!("#include <mpi.h>\n{operator}\nint main() {{ {main} }}\n"));
    let recorded = site.run("mpicxx.mpich main.cc && relive record -o T -- $MPIRUN -n 2 ./a.out").expect_code(0);
    assert!(recorded.stderr.contains("MPII_Op_set_cxx cannot be replayed"), "{}", recorded.stderr);
}

#[test(full)]
fn attributes_in_fortran_with_open_mpi() {
    attributes_in_fortran(Mpi::Open, "mpif90.openmpi");
}

#[test(full)]
fn attributes_in_fortran_with_mpich() {
    attributes_in_fortran(Mpi::Mpich, "mpif90.mpich");
}

#[test(full)]
fn a_generalized_request_in_fortran_ends_the_recording_and_not_the_program() {
    needs::program("gfortran").require();
    let site = Mpi::Mpich.site();
    site.run("mpif90.mpich -g -o guest $GUESTS/mpi/generalized.f90").expect_code(0);
    let recorded = site.run("relive record -o T -- $MPIRUN -n 1 ./guest");
    assert_eq!(recorded.text().trim(), "done", "{}", recorded.stderr);
    assert!(recorded.stderr.contains("MPI_Grequest_start cannot be replayed"), "{}", recorded.stderr);
    site.run("relive replay T").expect_code(TOOL_FAILED);
}

#[test(full)]
fn an_error_handler_in_fortran_runs_again() {
    for (mpi, compiler) in [(Mpi::Open, "mpif90.openmpi"), (Mpi::Mpich, "mpif90.mpich")] {
        let site = mpi.site();
        site.run(&format!("{compiler} -g -o guest $GUESTS/mpi/error_handler.f90")).expect_code(0);
        let recorded = site.run("relive record -o T -- $MPIRUN -n 1 ./guest").expect_code(0);
        assert_eq!(recorded.text().trim(), "handled T T\nreturned T", "{}", recorded.stderr);
        assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded.text());
    }
}

#[test(full)]
fn an_unknown_internal_function_of_the_library_is_refused_by_name() {
    let site = Mpi::Open.site();
    let main = "int opal_progress(void);\nint main(void) { MPI_Init(0, 0); opal_progress(); return MPI_Finalize(); }\n";
    site.write("main.c", &format!("#include <mpi.h>\n{main}"));
    site.run("$MPICC -o guest main.c -l:libopen-pal.so.40").expect_code(0);
    let recorded = site.run("relive record -o T -- $MPIRUN -n 1 ./guest").expect_code(0);
    assert!(recorded.stderr.contains("opal_progress cannot be replayed"), "{}", recorded.stderr);
    assert!(site.run("relive replay T").expect_code(TOOL_FAILED).stderr.contains("opal_progress"));
}

#[test(full)]
fn a_call_of_a_device_ends_the_recording_of_its_rank_and_not_the_job() {
    let site = Mpi::Mpich.site_with("mpi/device.c");
    let recorded = site.run("relive record -o T -- $MPIRUN -n 2 ./guest").expect_code(0);
    assert_eq!(recorded.text(), "0\n");
    assert!(recorded.stderr.contains("(ioctl, request 0x40305828) can't be recorded"), "{}", recorded.stderr);
}
