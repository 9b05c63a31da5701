! Reads the variable of a reduction after its loop: `reduction right|wrong`. Only the right one waits at a barrier.
module shared
  real(8) :: total = 0
  integer :: arrived = 0, is_over = 0
end module

program reduction
  use omp_lib
  use shared
  implicit none
  real(8) :: weight(1000), shares(0:1)
  integer :: i, seen
  character(8) :: kind
  call get_command_argument(1, kind)
  weight = 1
  !$omp parallel num_threads(2) private(seen)
  !$omp do reduction(+:total)
  do i = 1, size(weight)
    total = total + weight(i)
  end do
  !$omp end do nowait
  if (kind == 'right') then
    !$omp barrier
  end if
  shares(omp_get_thread_num()) = 1 / total
  ! These never race.
  !$omp atomic
  arrived = arrived + 1
  !$omp atomic read
  seen = arrived
  !$omp atomic write
  is_over = seen
  !$omp end parallel
  print *, shares
end program
