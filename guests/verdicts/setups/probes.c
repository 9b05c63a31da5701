// System calls and requests that relive's table does not have. Each fails, and the program goes on.
#include <errno.h>
#include <fcntl.h>
#include <linux/videodev2.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/shm.h>
#include <sys/syscall.h>
#include <unistd.h>

static void show(const char *name, long result)
{
    printf("%s: %ld, errno %d\n", name, result, errno);
    fflush(stdout);
}

int main(void)
{
    static const struct v4l2_capability constant = {.version = 1};
    struct v4l2_capability capability;
    int null = open("/dev/null", O_RDONLY);
    show("call", syscall(1000));
    // In 16 bits these two would be the numbers by which a trace stores rdtsc and execve.
    show("high call", syscall(0xfff0));
    show("higher call", syscall(0x10000 + SYS_execve));
    show("negative call", syscall(-1));
    show("ioctl", ioctl(null, VIDIOC_QUERYCAP, &capability));
    show("ioctl into a constant", ioctl(null, VIDIOC_QUERYCAP, &constant));
    show("ioctl into nothing", ioctl(null, VIDIOC_QUERYCAP, 8));
    show("ioctl without a size", ioctl(null, 0x7a7a, &capability));
    show("fcntl", fcntl(null, 999, &capability));
    show("prctl", prctl(999, 0, 0, 0, 0));
    show("arch_prctl", syscall(SYS_arch_prctl, 999, 0));
    show("shmctl", shmctl(0, 999, NULL));
    return 7;
}
