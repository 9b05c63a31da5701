! The speed of sound in a tube that is being pumped out. One rate of the pump is far too high.
module tube
  implicit none
  integer, parameter :: cells = 200
  real(8) :: density(cells) = 1, pressure(cells) = 1, speed(cells)
contains
  subroutine pump(rate)
    real(8), intent(in) :: rate
    density(cells) = density(cells) - rate
  end subroutine

  subroutine sound_speed()
    speed = sqrt(1.4d0 * pressure / density)
  end subroutine
end module

program gas
  use tube
  implicit none
  integer :: step
  real(8) :: rates(100) = 0.001d0
  rates(60 + command_argument_count()) = 25
  do step = 1, size(rates)
    call pump(rates(step))
    call sound_speed()
  end do
  print *, maxval(speed)
end program
