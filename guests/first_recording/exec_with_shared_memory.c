// A process with shared memory forks children that exec, and goes on looking at files.
#include <pthread.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

static void *idle(void *arg) { pause(); return arg; }

int main(void) {
    pthread_t t;
    pthread_create(&t, 0, idle, 0);
    mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    for (int i = 0; i < 20; i++) {
        if (fork() == 0) {
            execl("/bin/true", "true", (char *)0);
            _exit(1);
        }
        for (int j = 0; j < 500; j++) access("/etc/passwd", R_OK);
    }
    while (wait(0) > 0) {}
    puts("done");
}
