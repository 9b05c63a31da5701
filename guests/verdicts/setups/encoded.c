// Successful ioctls that relive knows only by the size and direction in their numbers.
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/mman.h>

// FS_IOC_RESVSP, which every kernel has, and NS_GET_MNTNS_ID, which came with Linux 6.11.
struct reservation {
    int16_t type, whence;
    int64_t start, length;
    int32_t system, process;
    void *padding[2];
};
#define RESERVE _IOW('X', 40, struct reservation)
#define NAMESPACE_ID _IOR(0xb7, 5, uint64_t)

int main(int argc, char **argv)
{
    uint64_t id = 0;
    int result = ioctl(open("/proc/self/ns/mnt", O_RDONLY), NAMESPACE_ID, &id);
    printf("namespace: %d %llu\n", result, (unsigned long long)id);
    fflush(stdout);
    // With an argument the structure holds an address, through which the kernel might write.
    struct reservation reservation = {.length = 4096, .padding = {argc > 1 ? argv : NULL}};
    printf("reserved: %d\n", ioctl(memfd_create("file", 0), RESERVE, &reservation));
    return 0;
}
