! Like atomics.c, for Fortran's `atomic read` and `atomic write`.
program atomics
    use mpi
    use omp_lib
    use iso_c_binding
    implicit none
    interface
        subroutine usleep(microseconds) bind(c)
            import
            integer(c_int), value :: microseconds
        end subroutine
    end interface
    integer :: rank, level, error, self, finder = -1, earlier(0:1)
    logical :: late
    late = access('late', 'r') == 0
    call MPI_Init_thread(MPI_THREAD_FUNNELED, level, error)
    call MPI_Comm_rank(MPI_COMM_WORLD, rank, error)
    !$omp parallel num_threads(2) private(self)
    self = omp_get_thread_num()
    if ((self == 1) .neqv. late) call usleep(50000)
    !$omp atomic read
    earlier(self) = finder
    !$OMP ATOMIC WRITE
    finder = self
    !$omp end parallel
    if (rank == 0) print *, earlier, finder
    call MPI_Finalize(error)
end program
