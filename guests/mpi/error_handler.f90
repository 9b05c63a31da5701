! Sends to a rank that does not exist, with an error handler of its own.
subroutine handle(communicator, code)
  use mpi
  implicit none
  integer :: communicator, code, kind, error
  call MPI_Error_class(code, kind, error)
  print '(a, 2l2)', 'handled', communicator == MPI_COMM_WORLD, kind == MPI_ERR_RANK
end subroutine

program error_handler
  use mpi
  implicit none
  external :: handle
  integer :: handler, error, payload(1)
  call MPI_Init(error)
  call MPI_Comm_create_errhandler(handle, handler, error)
  call MPI_Comm_set_errhandler(MPI_COMM_WORLD, handler, error)
  payload = 0
  call MPI_Send(payload, 1, MPI_INTEGER, 99, 0, MPI_COMM_WORLD, error)
  print '(a, l2)', 'returned', error /= MPI_SUCCESS
  call MPI_Errhandler_free(handler, error)
  call MPI_Finalize(error)
end program
