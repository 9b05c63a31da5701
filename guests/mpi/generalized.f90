! Completes a generalized request whose callbacks are in Fortran.
module callbacks
  use mpi
contains
  subroutine query(state, status, error)
    integer(MPI_ADDRESS_KIND) :: state
    integer :: status(MPI_STATUS_SIZE), error
    call MPI_Status_set_cancelled(status, .false., error)
    call MPI_Status_set_elements(status, MPI_BYTE, 0, error)
  end subroutine
  subroutine release(state, error)
    integer(MPI_ADDRESS_KIND) :: state
    integer :: error
    error = 0
  end subroutine
  subroutine cancel(state, is_complete, error)
    integer(MPI_ADDRESS_KIND) :: state
    logical :: is_complete
    integer :: error
    error = 0
  end subroutine
end module
program generalized
  use callbacks
  integer :: request, error, status(MPI_STATUS_SIZE)
  integer(MPI_ADDRESS_KIND) :: state = 0
  call MPI_Init(error)
  call MPI_Grequest_start(query, release, cancel, state, request, error)
  call MPI_Grequest_complete(request, error)
  call MPI_Wait(request, status, error)
  print *, 'done'
  call MPI_Finalize(error)
end program
