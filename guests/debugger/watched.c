// Memory changes by a system call, by libc and by the program. The program then loads a library, and aborts.
// The tests of the gdb server depend on the line numbers.
#include <dlfcn.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

char input[8], block[5000];
int cells[8], seen;

static void *fill(void *unused)
{
    for (int index = 0; index < 8; index++)
        cells[index] = index + 1;
    return unused;
}

int main(void)
{
    pthread_t thread;
    if (read(STDIN_FILENO, input, 4) != 4)
        return 1;
    memset(block, 7, sizeof block);
    seen = block[4000];
    pthread_create(&thread, NULL, fill, NULL);
    pthread_join(thread, NULL);
    double (*root)(double) = (double (*)(double))dlsym(dlopen("libm.so.6", RTLD_NOW), "cbrt");
    if (root(8) == 2)
        abort();
    return 0;
}
