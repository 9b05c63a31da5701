! Attributes in Fortran, whose bindings call internal functions of the library for them. Rank 0 prints what it has read.
! Uses the module mpi, or mpi_f08 with -DF08.
#ifdef F08
#define BINDING mpi_f08
#define COMM_TYPE type(MPI_Comm)
#else
#define BINDING mpi
#define COMM_TYPE integer
#endif

module callbacks
  use BINDING
  implicit none
  integer(MPI_ADDRESS_KIND) :: deleted = 0
contains
  subroutine add_state(comm, key, state, old, new, flag, error)
    COMM_TYPE :: comm
    integer :: key, error
    integer(MPI_ADDRESS_KIND) :: state, old, new
    logical :: flag
    new = old + state
    flag = .true.
    error = MPI_SUCCESS
  end subroutine

  subroutine add_up(comm, key, old, state, error)
    COMM_TYPE :: comm
    integer :: key, error
    integer(MPI_ADDRESS_KIND) :: old, state
    deleted = deleted + old
    error = MPI_SUCCESS
  end subroutine
end module

program attributes
  use callbacks
  implicit none
  COMM_TYPE :: copy, second
  integer :: error, rank, key, short
  integer(MPI_ADDRESS_KIND) :: value, given
  logical :: found

  call MPI_Init(error)
  call MPI_Comm_rank(MPI_COMM_WORLD, rank, error)
  call MPI_Comm_get_attr(MPI_COMM_WORLD, MPI_TAG_UB, value, found, error)
  call show(found .and. value >= 32767)
#ifndef F08
  call MPI_Attr_get(MPI_COMM_WORLD, MPI_TAG_UB, short, found, error)
  call show(found .and. short == value)
#endif

  given = 42
  call MPI_Comm_dup(MPI_COMM_WORLD, copy, error)
  call MPI_Comm_create_keyval(add_state, add_up, key, given, error)
  call MPI_Comm_get_attr(copy, key, value, found, error)
  call show(.not. found)
  call MPI_Comm_set_attr(copy, key, given, error)
  call MPI_Comm_get_attr(copy, key, value, found, error)
  call show(found .and. value == given)
  call MPI_Comm_dup(copy, second, error)
  call MPI_Comm_get_attr(second, key, value, found, error)
  call show(found .and. value == 2 * given)
  call MPI_Comm_free(second, error)
  call MPI_Comm_free(copy, error)
  call show(deleted == 3 * given)
  call MPI_Comm_free_keyval(key, error)

  call MPI_Type_create_keyval(MPI_TYPE_NULL_COPY_FN, MPI_TYPE_NULL_DELETE_FN, key, given, error)
  call MPI_Type_set_attr(MPI_INTEGER, key, given + 1, error)
  call MPI_Type_get_attr(MPI_INTEGER, key, value, found, error)
  call show(found .and. value == given + 1)
  call MPI_Type_delete_attr(MPI_INTEGER, key, error)
  call MPI_Finalize(error)

contains

  subroutine show(holds)
    logical, intent(in) :: holds
    if (.not. holds) error stop 'wrong attribute'
    if (rank == 0) print *, found
  end subroutine
end program
