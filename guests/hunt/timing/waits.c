// Tests that wait wrongly, or rely on an input that is nearly always the same. The first argument selects one, and with a
// second argument it is correct. A comment with a test's name marks each line that its explanation must show.
#include <arpa/inet.h>
#include <assert.h>
#include <dirent.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { WAIT_US = 200000, PAGE = 6000 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static bool is_fixed, is_done;
static struct sockaddr_in address;

static void *work(void *unused) {
    pthread_mutex_lock(&lock);
    is_done = true;
    pthread_cond_signal(&changed);
    pthread_mutex_unlock(&lock);
    return unused;
}

static void test_sleep(void) {
    pthread_t worker;
    pthread_create(&worker, NULL, work, NULL);
    if (is_fixed) pthread_join(worker, NULL);
    usleep(is_fixed ? 2000 : WAIT_US); // <sleep>
    pthread_mutex_lock(&lock);
    assert(is_done);
}

#define TIMES_16(code) code code code code code code code code code code code code code code code code

static void descend(int depth) {
    static _Atomic int count;
    TIMES_16(TIMES_16(count++;))
    if (depth) descend(depth - 1);
    count++;
}

// Like the start of a runtime, the first part has more points than a log has room for.
static void test_crowded(void) {
    pthread_t worker;
    pthread_create(&worker, NULL, work, NULL);
    pthread_join(worker, NULL);
    is_done = false;
    for (int round = 0; round < 16; round++) descend(128);
    test_sleep();
}

static void test_limit(void) {
    pthread_t worker;
    struct timespec end;
    clock_gettime(CLOCK_REALTIME, &end);
    end.tv_nsec += WAIT_US * 1000L;
    end.tv_sec += end.tv_nsec / 1000000000 + (is_fixed ? 30 : 0);
    end.tv_nsec %= 1000000000;
    pthread_mutex_lock(&lock);
    pthread_create(&worker, NULL, work, NULL);
    while (!is_done && !pthread_cond_timedwait(&changed, &lock, &end)) {} // <limit>
    assert(is_done);
}

static int bound_socket(void) {
    socklen_t size = sizeof address;
    int door = socket(AF_INET, SOCK_STREAM, 0);
    address = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    assert(!bind(door, (void *)&address, size) && !getsockname(door, (void *)&address, &size));
    return door;
}

static int connected_socket(void) {
    int near = socket(AF_INET, SOCK_STREAM, 0);
    assert(!connect(near, (void *)&address, sizeof address)); // <server>
    return near;
}

static void test_server(void) {
    int door = bound_socket();
    if (!fork()) _exit(listen(door, 1)); // <server>
    if (is_fixed) wait(NULL);
    usleep(is_fixed ? 2000 : WAIT_US); // <server>
    connected_socket();
    wait(NULL);
}

static void test_file(void) {
    char text[8];
    unlink("report");
    if (!fork()) {
        int file = open("report", O_WRONLY | O_CREAT, 0600);
        _exit(write(file, "whole", 5) != 5); // <file>
    }
    if (is_fixed) wait(NULL);
    do usleep(is_fixed ? 2000 : WAIT_US); while (access("report", F_OK)); // <file>
    long count = read(open("report", O_RDONLY), text, sizeof text);
    wait(NULL);
    assert(count == 5);
}

static void test_order(void) {
    int ends[2];
    char first;
    assert(!pipe(ends));
    if (!fork()) {
        for (volatile int round = 0; round < 30000000 && !is_fixed; round++) {}
        _exit(write(ends[1], "c", 1) != 1); // <order>
    }
    assert(write(ends[1], "p", 1) == 1); // <order>
    wait(NULL);
    assert(read(ends[0], &first, 1) == 1 && (first == 'p' || is_fixed));
}

static void test_second(void) {
    time_t first = time(NULL); // <second>
    time_t second = time(NULL); // <second>
    assert(is_fixed ? first <= second : first == second);
}

static void test_stamps(void) {
    struct stat first, second;
    mkdir("first", 0700);
    mkdir("second", 0700); // <stamps>
    assert(!stat("first", &first) && !stat("second", &second) && !rmdir("first") && !rmdir("second"));
    assert(is_fixed ? first.st_mtime <= second.st_mtime : first.st_mtime == second.st_mtime);
}

// Only a thread that is late four times in a row fails.
static void test_series(void) {
    pthread_t worker;
    int late = 0;
    pthread_create(&worker, NULL, work, NULL);
    pthread_join(worker, NULL);
    for (int round = 0; round < 4; round++) {
        struct timespec from, to;
        clock_gettime(CLOCK_MONOTONIC, &from);
        usleep(5000); // <series>
        clock_gettime(CLOCK_MONOTONIC, &to);
        late += (to.tv_sec - from.tv_sec) * 1000000000 + to.tv_nsec - from.tv_nsec > 24000000;
    }
    assert(late < 4 || is_fixed);
}

static void test_random(void) {
    unsigned char bytes[3];
    assert(getrandom(bytes, 1, 0) == 1);
    assert(getrandom(bytes + 1, 1, 0) == 1); // <random>
    assert(getrandom(bytes + 2, 1, 0) == 1);
    assert(bytes[1] % 8 || is_fixed);
}

// Like tokio, the correct reader takes a short read for the last one before the next edge.
static void test_reads(void) {
    static char page[PAGE];
    int door = bound_socket(), poller = epoll_create1(0);
    listen(door, 1);
    int near = connected_socket();
    struct epoll_event event = {.events = EPOLLIN | EPOLLET};
    epoll_ctl(poller, EPOLL_CTL_ADD, near, &event);
    assert(write(accept(door, NULL, NULL), page, PAGE) == PAGE);
    long count = 0;
    do {
        assert(epoll_wait(poller, &event, 1, 30000) == 1);
        count += read(near, page, PAGE); // <reads>
    } while (is_fixed && count < PAGE);
    assert(count == PAGE);
}

static void test_folders(void) {
    unsigned long hashes[2] = {0, 0};
    for (int round = 0; round < 2; round++) {
        DIR *folder = opendir("/usr");
        for (struct dirent *entry; (entry = readdir(folder));) // <folders>
            hashes[round] = hashes[round] * (is_fixed ? 1 : 31) + entry->d_ino + strlen(entry->d_name);
    }
    assert(hashes[0] == hashes[1]);
}

static void test_clock(void) {
    time_t day = time(NULL) / 86400; // <clock>
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now); // <clock>
    clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &now, NULL);
    assert(now.tv_sec / 86400 - day <= is_fixed);
}

int main(int argc, char **argv) {
    is_fixed = argc > 2;
#define RUN(name) if (!strcmp(argv[1], #name)) return test_##name(), 0
    RUN(sleep);
    RUN(limit);
    RUN(server);
    RUN(file);
    RUN(order);
    RUN(second);
    RUN(crowded);
    RUN(stamps);
    RUN(series);
    RUN(random);
    RUN(reads);
    RUN(folders);
    RUN(clock);
    return 2;
}
