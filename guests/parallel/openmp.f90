! Shares a loop, a sum and tasks among the threads of OpenMP, and prints who did what. Each thread also writes a line.
program shared_work
    use omp_lib
    implicit none
    integer :: index, step, last, seen
    integer(8) :: transcript
    real(8) :: total, own
    transcript = 0
    total = 0
    last = 0
    !$omp parallel num_threads(3) private(own, step, seen)
    !$omp do schedule(dynamic) reduction(+:total)
    do index = 1, 200
        own = 0
        do step = 1, 2000
            own = own + 1d0 / (index + step)
        end do
        total = total + own
        !$omp atomic read
        seen = last
        !$omp atomic write
        last = index
        !$omp critical
        transcript = mod(transcript * 31 + seen + omp_get_thread_num(), 1000000007_8)
        !$omp end critical
    end do
    !$omp single
    do index = 1, 20
        !$omp task firstprivate(index)
        !$omp critical
        transcript = mod(transcript * 31 + index * omp_get_thread_num(), 1000000007_8)
        !$omp end critical
        !$omp end task
    end do
    !$omp end single
    print *, 'thread', omp_get_thread_num()
    !$omp end parallel
    print *, transcript, total
end program
