// Values other than messages that differ from run to run: clocks, resource
// usage, the process id and random bytes. Every rank prints them and branches
// on them, making other MPI calls on each branch. Every line varies, "pid" and
// "rand" only as far as the process ids do.
#include "common.h"
#include <fcntl.h>
#include <signal.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <sys/times.h>
#include <time.h>

static void use(const char *name, unsigned long long value)
{
    note("%s=%llu", name, value);
    if (__builtin_parityll(value)) {
        unsigned long long copy;
        MPI_Sendrecv(&value, 1, MPI_UNSIGNED_LONG_LONG, 0, 1, &copy, 1, MPI_UNSIGNED_LONG_LONG, MPI_ANY_SOURCE,
                     MPI_ANY_TAG, MPI_COMM_SELF, MPI_STATUS_IGNORE);
        check(copy == value);
    } else {
        MPI_Barrier(MPI_COMM_SELF);
    }
}

static void use_clock(const char *name, clockid_t clock)
{
    struct timespec now;
    check(clock_gettime(clock, &now) == 0);
    use(name, now.tv_sec * 1000000000ull + now.tv_nsec);
}

static unsigned long long microseconds(struct timeval time)
{
    return time.tv_sec * 1000000ull + time.tv_usec;
}

static void clocks(void)
{
    struct timeval now;
    use_clock("realtime", CLOCK_REALTIME);
    use_clock("monotonic", CLOCK_MONOTONIC);
    check(gettimeofday(&now, NULL) == 0);
    use("gettimeofday", microseconds(now));
    use("time", time(NULL));
    report("clocks");
}

static void usage(void)
{
    struct tms ticks;
    struct rusage used;
    use_clock("cputime", CLOCK_PROCESS_CPUTIME_ID);
    use("clock", clock());
    use("times", times(&ticks));
    use("ticks", ticks.tms_utime + ticks.tms_stime);
    check(getrusage(RUSAGE_SELF, &used) == 0);
    use("getrusage", microseconds(used.ru_utime) + microseconds(used.ru_stime));
    use("faults", used.ru_minflt);
    report("usage");
}

static void random_bytes(void)
{
    unsigned value;
    check(getrandom(&value, sizeof value, 0) == sizeof value);
    use("getrandom", value);
    check(getentropy(&value, sizeof value) == 0);
    use("getentropy", value);
    report("random");

    int descriptor = open("/dev/urandom", O_RDONLY);
    check(read(descriptor, &value, sizeof value) == sizeof value);
    close(descriptor);
    use("read", value);
    FILE *stream = fopen("/dev/urandom", "rb");
    check(stream && fread(&value, sizeof value, 1, stream) == 1);
    fclose(stream);
    use("fread", value);
    report("urandom");
}

// Each rank works for 2 ms, and tells the next rank how many rounds that was.
static void timed_loop(void)
{
    long rounds = 0, previous;
    for (double begin = MPI_Wtime(); MPI_Wtime() - begin < 0.002;)
        rounds++;
    MPI_Sendrecv(&rounds, 1, MPI_LONG, (rank + 1) % size, 1, &previous, 1, MPI_LONG, (rank + size - 1) % size, 1,
                 WORLD, MPI_STATUS_IGNORE);
    check(previous >= 0);
    note("%ld", previous);
    report("timed-loop");
}

int main(int argc, char **argv)
{
    srand((unsigned)(time(NULL) ^ getpid()));
    int early = rand();
    start(&argc, &argv, MPI_THREAD_SINGLE);

    use("before-init", early);
    use("after-init", rand());
    report("rand");

    // Open MPI counts from the first call, so only the later ones vary.
    for (int i = 0; i < 3; i++) {
        use("MPI_Wtime", (unsigned long long)(MPI_Wtime() * 1e9));
        random_pause();
    }
    report("wtime");

    // The id that the program is told must also work as an argument.
    use("getpid", getpid());
    check(kill(getpid(), 0) == 0);
    report("pid");

    clocks();
    usage();
    random_bytes();
    timed_loop();
    MPI_Finalize();
    return 0;
}
