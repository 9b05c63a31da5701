// Reads more than a small trace can hold, waits until the file `stopped` is not empty, and then crashes. With an
// argument it is ended by a signal instead.

#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

int main(int count, char **arguments)
{
    static char block[65536];
    int source = open("/dev/urandom", O_RDONLY);
    for (struct stat said; stat("stopped", &said) != 0 || said.st_size == 0; usleep(2000))
        if (read(source, block, sizeof block) < 0)
            return 2;
    if (count > 1)
        raise(SIGTERM);
    return *(volatile int *)0;
}
