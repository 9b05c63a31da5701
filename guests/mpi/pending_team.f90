! A team of threads works on the interior while the halo is exchanged. Usage: pending_team right|wrong
program pending_team
  use mpi
  implicit none
  integer, parameter :: n = 1000
  double precision, asynchronous :: old(0:n + 1)
  double precision :: new(n)
  integer :: rank, error, request, step, i, last
  character(len=8) :: mode

  call get_command_argument(1, mode)
  last = merge(n, n - 1, mode == 'wrong')
  call MPI_Init_thread(MPI_THREAD_FUNNELED, i, error)
  call MPI_Comm_rank(MPI_COMM_WORLD, rank, error)
  old = 1
  do step = 1, 3
    call MPI_Irecv(old(n + 1), 1, MPI_DOUBLE_PRECISION, 1 - rank, 0, MPI_COMM_WORLD, request, error) ! starts
    call MPI_Send(old(n), 1, MPI_DOUBLE_PRECISION, 1 - rank, 0, MPI_COMM_WORLD, error)
    !$omp parallel do num_threads(2)
    do i = 1, last
      new(i) = (old(i - 1) + old(i + 1)) / 2 ! accesses
    end do
    call MPI_Wait(request, MPI_STATUS_IGNORE, error) ! completes
    new(n) = (old(n - 1) + old(n + 1)) / 2
    old(1:n) = new
  end do
  call MPI_Finalize(error)
end program
