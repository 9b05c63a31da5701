// Reads its input before and after it has lowered its limit on file size to 0, as the sandbox of sshd does.
#include <sys/resource.h>
#include <unistd.h>

int main(void) {
    static char input[4096];
    if (read(0, input, sizeof input) < 0 || setrlimit(RLIMIT_FSIZE, &(struct rlimit){0, 0})) return 2;
    return read(0, input, sizeof input) < 0;
}
