// Looks up a mapping with PROCMAP_QUERY.
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>

int main(void) {
    uint64_t query[13] = {sizeof query, 0, (uintptr_t)main};
    puts(ioctl(open("/proc/self/maps", O_RDONLY), _IOWR('f', 17, query), query) ? strerror(errno) : "found");
}
