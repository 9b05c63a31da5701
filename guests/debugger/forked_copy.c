// A fork child writes its own copy of a variable that gdb watches in the parent.
#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>
int level;
void done(void) {}
void *idle(void *a) { return a; }
int main(void) {
    pthread_t t;
    pthread_create(&t, 0, idle, 0);
    pthread_join(t, 0);
    level = 1;
    if (fork() == 0) {
        for (int i = 0; i < 3; i++) level++;
        _exit(0);
    }
    wait(0);
    done();
}
