! A master and its workers in Fortran, whose bindings reach the C library by
! other symbols than C programs do: wildcard MPI_Recv, MPI_Iprobe, MPI_Test,
! MPI_Waitany and MPI_Allreduce. Uses the module mpi, or mpi_f08 with -DF08.
! Every line varies. "f7" stands for seven failed tests or probes.
#ifdef F08
#define STATUS_TYPE type(MPI_Status)
#define REQUEST_TYPE type(MPI_Request)
#define SOURCE_OF(status) status%MPI_SOURCE
#define TAG_OF(status) status%MPI_TAG
#else
#define STATUS_TYPE integer, dimension(MPI_STATUS_SIZE)
#define REQUEST_TYPE integer
#define SOURCE_OF(status) status(MPI_SOURCE)
#define TAG_OF(status) status(MPI_TAG)
#endif

program fortran
#ifdef F08
  use mpi_f08
#else
  use mpi
#endif
  use, intrinsic :: iso_c_binding, only: c_int
  use, intrinsic :: iso_fortran_env, only: int64
  implicit none

  interface
    subroutine usleep(microseconds) bind(c)
      import :: c_int
      integer(c_int), value :: microseconds
    end subroutine
  end interface

  integer, parameter :: burst = 12
  integer :: rank, ranks, incoming, phase, total, error
  integer :: hash = 0  ! of the order in which the master got its messages

  call MPI_Init(error)
  call MPI_Comm_rank(MPI_COMM_WORLD, rank, error)
  call MPI_Comm_size(MPI_COMM_WORLD, ranks, error)
  incoming = burst * (ranks - 1)

  do phase = 1, 4
    if (rank == 0) then
      if (phase == 1) call by_recv()
      if (phase == 2) call by_iprobe()
      if (phase == 3) call by_test()
      if (phase == 4) call by_waitany()
      write (*, '(a)') ''
    else
      call send_burst()
    end if
    call MPI_Barrier(MPI_COMM_WORLD, error)
  end do

  call MPI_Allreduce(hash + rank, total, 1, MPI_INTEGER, MPI_SUM, MPI_COMM_WORLD, error)
  if (rank == 0) then
    call check(total == hash + ranks * (ranks - 1) / 2)
    write (*, '(a, i0)') 'allreduce: ', total
  end if
  call MPI_Finalize(error)

contains

  subroutine check(condition)
    logical, intent(in) :: condition
    if (.not. condition) call MPI_Abort(MPI_COMM_WORLD, 99, error)
  end subroutine

  ! The clock decides nothing but the length of the pauses.
  subroutine send_burst()
    integer :: i, tag, random
    integer(int64) :: now
    do i = 1, burst
      call system_clock(now)
      random = int(mod(mod(now, 1000003_int64) * 7919, 2000_int64))
      call usleep(random * random / 2000)
      tag = 1 + mod(i, 3)
      call MPI_Send(100 * rank + tag, 1, MPI_INTEGER, 0, tag, MPI_COMM_WORLD, error)
    end do
  end subroutine

  ! Checks a payload against its status, and prints "source.tag".
  subroutine note_message(payload, status)
    integer, intent(in) :: payload
    STATUS_TYPE, intent(in) :: status
    call check(payload == 100 * SOURCE_OF(status) + TAG_OF(status))
    hash = mod(hash * 31 + SOURCE_OF(status), 1000003)
    write (*, '(1x, i0, a, i0)', advance='no') SOURCE_OF(status), '.', TAG_OF(status)
  end subroutine

  subroutine note(prefix, number)
    character(*), intent(in) :: prefix
    integer, intent(in) :: number
    write (*, '(1x, a, i0)', advance='no') prefix, number
  end subroutine

  subroutine by_recv()
    integer :: i, payload
    STATUS_TYPE :: status
    write (*, '(a)', advance='no') 'recv:'
    do i = 1, incoming
      call MPI_Recv(payload, 1, MPI_INTEGER, MPI_ANY_SOURCE, MPI_ANY_TAG, MPI_COMM_WORLD, status, error)
      call note_message(payload, status)
    end do
  end subroutine

  subroutine by_iprobe()
    integer :: i, payload, failures
    logical :: found
    STATUS_TYPE :: status
    write (*, '(a)', advance='no') 'iprobe:'
    do i = 1, incoming
      do failures = 0, huge(0) - 1
        call MPI_Iprobe(MPI_ANY_SOURCE, MPI_ANY_TAG, MPI_COMM_WORLD, found, status, error)
        if (found) exit
        call usleep(20)
      end do
      call MPI_Recv(payload, 1, MPI_INTEGER, SOURCE_OF(status), TAG_OF(status), MPI_COMM_WORLD, &
                    MPI_STATUS_IGNORE, error)
      call note('f', failures)
      call note_message(payload, status)
    end do
  end subroutine

  subroutine by_test()
    integer :: i, failures
    integer, asynchronous :: payload
    logical :: done
    REQUEST_TYPE :: request
    STATUS_TYPE :: status
    write (*, '(a)', advance='no') 'test:'
    do i = 1, incoming
      call MPI_Irecv(payload, 1, MPI_INTEGER, MPI_ANY_SOURCE, MPI_ANY_TAG, MPI_COMM_WORLD, request, error)
      do failures = 0, huge(0) - 1
        call MPI_Test(request, done, status, error)
        if (done) exit
        call usleep(20)
      end do
      call note('f', failures)
      call note_message(payload, status)
    end do
  end subroutine

  ! One receive is pending for each worker, and is posted again when it completes.
  subroutine by_waitany()
    integer :: i, worker, left(ranks - 1)
    integer, asynchronous :: payloads(ranks - 1)
    REQUEST_TYPE :: requests(ranks - 1)
    STATUS_TYPE :: status
    write (*, '(a)', advance='no') 'waitany:'
    left = burst
    do worker = 1, ranks - 1
      call MPI_Irecv(payloads(worker), 1, MPI_INTEGER, worker, MPI_ANY_TAG, MPI_COMM_WORLD, requests(worker), error)
    end do
    do i = 1, incoming
      call MPI_Waitany(ranks - 1, requests, worker, status, error)
      call note('#', worker)
      worker = SOURCE_OF(status)  ! not the index, which MPICH 4.0's mpi_f08 counts from 0
      call note_message(payloads(worker), status)
      left(worker) = left(worker) - 1
      if (left(worker) == 0) cycle
      call MPI_Irecv(payloads(worker), 1, MPI_INTEGER, worker, MPI_ANY_TAG, MPI_COMM_WORLD, requests(worker), error)
    end do
  end subroutine

end program
