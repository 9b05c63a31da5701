! Prints what `relive log` must list, as values.c does.
! log: --calls MIX --writes counts
module field
  implicit none
  type cell
    integer :: id
    real(8) :: heat
  end type
  integer, volatile :: counts(2, 0:2) = 0
  integer, allocatable :: grid(:, :)
contains
  integer function mix(seed)
    integer, intent(in) :: seed
    print '(a,i0,a)', 'call mix(seed = ', seed, ')'
    mix = mod(seed * 31 + 5, 1009) + 2
    print '(a,i0)', 'return from mix: result = ', mix
  end function

  subroutine show(row, c, label, i)
    integer, intent(in) :: row(:), i
    type(cell), intent(in) :: c
    character(len=*), intent(in) :: label
    print '(a,i0,a,i0)', 'row(i) = ', row(i), ', GRID(-1,i) = ', grid(-1, i) ! log: row(i),GRID(-1,i)
    print '(a,f0.1,3a)', 'c%heat = ', c%heat, ', label = "', label, '"' ! log: c%heat,label
  end subroutine
end module

program values
  use field
  implicit none
  integer :: seed, round, k
  character(len=9) :: text
  call get_command_argument(1, text)
  read (text, *) seed
  allocate (grid(-1:1, 3))
  do round = 1, 3
    seed = mix(seed)
    grid = reshape([(seed + k, k = 1, 9)], [3, 3])
    call show(grid(0, :), cell(round, seed / 2d0), text(:round), round)
    print '(a,i0,a,i0,a)', 'write counts(2,', round - 1, ') = ', seed, ' (was 0)'
    counts(2, round - 1) = seed
  end do
end program
