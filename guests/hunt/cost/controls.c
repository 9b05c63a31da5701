// Programs that can mislead a hunt. The argument names one.
#include <dirent.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static atomic_int copied, polled;

static void *copy(void *unused) {
    for (int i = 0; i < 300; i++) copied++;
    return unused;
}

// Two failures have one exit status.
static int two_failures(void) {
    pthread_t thread;
    pthread_create(&thread, 0, copy, 0);
    for (int i = 0; i < 20; i++) polled++;
    int seen = copied;
    pthread_join(thread, 0);
    puts(!seen ? "ok" : seen < 300 ? "torn copy" : "finished early");
    return seen != 0;
}

// A failed run leaves a process with a lock behind.
static int leftover(void) {
    if (flock(open("helper.lock", O_CREAT | O_RDWR, 0600), LOCK_EX | LOCK_NB)) return puts("an old helper runs"), 1;
    unlink("up");
    pid_t helper = fork();
    if (!helper) {
        close(1), close(2), close(creat("up", 0600));
        return sleep(600);
    }
    usleep(100000);
    if (access("up", F_OK)) return puts("the helper is late"), 1;
    kill(helper, SIGKILL);
    return wait(0) < 0;
}

static char first_entry(int shelf) {
    char name[32], first = 0;
    snprintf(name, sizeof name, "shelves/%d", shelf);
    DIR *folder = opendir(name);
    for (struct dirent *entry; (entry = readdir(folder));) {
        if (!first && entry->d_name[0] != '.') first = entry->d_name[0];
    }
    closedir(folder);
    return first;
}

// The order of one folder in 70 matters.
static int many_folders(const char *expected) {
    if (!expected) return putchar(first_entry(60)) == EOF;
    int is_wrong = 0;
    for (int shelf = 0; shelf < 70; shelf++) is_wrong |= first_entry(shelf) != *expected && shelf == 60;
    return is_wrong;
}

static time_t stamps(int count) {
    struct timespec now;
    while (count--) clock_gettime(CLOCK_REALTIME, &now);
    return now.tv_sec;
}

// The end of a second matters at one reading in 42.
static int many_readings(void) {
    stamps(20);
    time_t issued = stamps(1);
    int has_expired = stamps(1) > issued;
    stamps(20);
    return has_expired;
}

// The thread computes for longer than a replay would let it spin, unless it knew how long the run took.
static int long_computation(void) {
    for (volatile unsigned long turn = 0; turn < 1500000000; turn++) {}
    close(creat("computed", 0600));
    return pause();
}

int main(int argc, char **argv) {
    if (argc < 2) return 2;
    if (!strcmp(argv[1], "two-failures")) return two_failures();
    if (!strcmp(argv[1], "leftover")) return leftover();
    if (!strcmp(argv[1], "many-folders")) return many_folders(argv[2]);
    if (!strcmp(argv[1], "many-readings")) return many_readings();
    return long_computation();
}
