// Makes each call that a recording denies twice, between calls whose denial changes nothing.
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/sendfile.h>
#include <sys/syscall.h>
#include <unistd.h>

static void *idle(void *argument)
{
    return argument;
}

int main(void)
{
    // libc tries clone3 and falls back; no kernel has tuxcall.
    pthread_t thread;
    if (pthread_create(&thread, NULL, idle, NULL) != 0 || pthread_join(thread, NULL) != 0)
        return 1;
    syscall(SYS_tuxcall);
    for (int round = 0; round < 2; round++) {
        char parameters[120] = {0};
        long ring = syscall(SYS_io_uring_setup, 4, parameters);
        printf("%ld, errno %d\n", ring, errno);
        syscall(SYS_perf_event_open, NULL, 0, -1, -1, 0);
        syscall(SYS_bpf, -1, NULL, 0);
        syscall(SYS_clone3, NULL, 0);
        prctl(PR_SET_MM, 0, 0, 0, 0);
        sendfile(1, open("/dev/null", O_RDONLY), NULL, 1);
    }
    return 0;
}
