// The calls of mix.c. Each takes a random number, and returns what does not depend on the order of the threads.
#include "../../transcript.h"

#include <aio.h>
#include <arpa/nameser.h>
#include <dirent.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <link.h>
#include <netdb.h>
#include <pwd.h>
#include <regex.h>
#include <resolv.h>
#include <semaphore.h>
#include <signal.h>
#include <stdbool.h>
#include <sys/wait.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct transcript order;
static pthread_key_t key;
static sem_t handled;

static void on_signal(int)
{
    sem_post(&handled);
}

static void prepare_calls(void)
{
    must(pthread_key_create(&key, free));
    must_be(sem_init(&handled, 0, 0) == 0);
    must_be(signal(SIGUSR1, on_signal) != SIG_ERR);
}

static void await(sem_t *semaphore)
{
    while (sem_wait(semaphore) != 0)
        must_be(errno == EINTR);
}

static uint64_t locks(uint64_t value)
{
    must(pthread_mutex_lock(&mutex));
    note(&order, value);
    must(pthread_mutex_unlock(&mutex));
    return value;
}

static uint64_t prints(uint64_t value)
{
    return printf("line %u\n", (unsigned)value % 1000);
}

static uint64_t complains(uint64_t value)
{
    errno = 1 + value % 30;
    perror("mix");
    return 0;
}

static uint64_t flushes(uint64_t)
{
    return fflush(NULL);
}

static uint64_t opens(uint64_t value)
{
    FILE *file = fopen("/dev/null", "we");
    must_be(file);
    int count = fprintf(file, "%llu", (unsigned long long)value);
    return count + fclose(file);
}

static uint64_t allocates(uint64_t value)
{
    char *block = malloc(1 + value % (value & 64 ? 300000 : 500));
    must_be(block);
    locks((uintptr_t)block);
    free(block);
    return 0;
}

static uint64_t names(uint64_t value)
{
    struct passwd entry, *found;
    char text[2048];
    must(getpwuid_r(0, &entry, text, sizeof text, &found));
    return strlen(entry.pw_name) + strlen(strerror(1 + value % 30));
}

static uint64_t dates(uint64_t value)
{
    time_t at = value % 2000000000;
    struct tm parts;
    char text[64];
    return strftime(text, sizeof text, "%c", localtime_r(&at, &parts)) + parts.tm_yday;
}

static uint64_t matches(uint64_t value)
{
    regex_t pattern;
    must(regcomp(&pattern, "^[a-m]+[0-9]$", REG_EXTENDED));
    int result = regexec(&pattern, value % 2 ? "abc1" : "xyz", 0, NULL, 0);
    regfree(&pattern);
    return result;
}

static uint64_t lists(uint64_t)
{
    DIR *folder = opendir("/");
    must_be(folder && readdir(folder));
    return closedir(folder);
}

static uint64_t rolls(uint64_t)
{
    return locks(random()) & 0;
}

static uint64_t loads(uint64_t value)
{
    void *library = dlopen(value % 2 ? "libm.so.6" : "./plugin.so", RTLD_NOW);
    must_be(library);
    int *learnt = dlsym(library, "learnt");
    int result = learnt ? *learnt : -1;
    return result + dlclose(library);
}

static int count_module(struct dl_phdr_info *module, size_t, void *count)
{
    *(size_t *)count += strlen(module->dlpi_name);
    return 0;
}

static uint64_t walks(uint64_t)
{
    size_t count = 0;
    dl_iterate_phdr(count_module, &count);
    return locks(count) > 0;
}

static void *own_data(void *value)
{
    must(pthread_setspecific(key, malloc(16)));
    return value;
}

static uint64_t joins(uint64_t value)
{
    pthread_t thread;
    void *result;
    // The kernel creates no thread while another one is in execve.
    if (pthread_create(&thread, NULL, own_data, (void *)value) == EAGAIN)
        return value;
    must(pthread_join(thread, &result));
    return (uintptr_t)result;
}

static uint64_t forks(uint64_t value)
{
    int status;
    pid_t child = fork();
    if (child == 0)
        _exit(value % 100);
    must_be(waitpid(child, &status, 0) == child);
    return status;
}

static uint64_t shells(uint64_t value)
{
    if (value % 2)
        return system("exit 7");
    FILE *pipe = popen("echo word", "r");
    must_be(pipe);
    int first = fgetc(pipe);
    return first + pclose(pipe);
}

static uint64_t changes_group(uint64_t)
{
    return setgid(getgid());
}

static uint64_t signals(uint64_t)
{
    must(pthread_kill(pthread_self(), SIGUSR1));
    await(&handled);
    return 0;
}

struct tick {
    sem_t done;
    int is_blocked;
};

static void on_tick(union sigval value)
{
    struct tick *tick = value.sival_ptr;
    sigset_t mask;
    pthread_sigmask(SIG_BLOCK, NULL, &mask);
    tick->is_blocked = sigismember(&mask, SIGUSR1);
    sem_post(&tick->done);
}

static uint64_t ticks(uint64_t)
{
    struct tick tick;
    struct sigevent event = {.sigev_notify = SIGEV_THREAD, .sigev_notify_function = on_tick, .sigev_value.sival_ptr = &tick};
    timer_t timer;
    must_be(sem_init(&tick.done, 0, 0) == 0 && timer_create(CLOCK_MONOTONIC, &event, &timer) == 0);
    must_be(timer_settime(timer, 0, &(struct itimerspec){.it_value.tv_nsec = 1000}, NULL) == 0);
    await(&tick.done);
    return tick.is_blocked + timer_delete(timer);
}

static uint64_t requests(uint64_t value)
{
    char bytes[16];
    struct aiocb request = {.aio_fildes = open("plugin.so", O_RDONLY | O_CLOEXEC), .aio_buf = bytes, .aio_nbytes = 1 + value % 16};
    must_be(aio_read(&request) == 0);
    while (aio_error(&request) == EINPROGRESS)
        aio_suspend((const struct aiocb *[]){&request}, 1, NULL);
    return aio_return(&request) + close(request.aio_fildes);
}

static void *blocks(void *argument)
{
    sem_t never;
    must_be(sem_init(&never, 0, 0) == 0);
    if ((uintptr_t)argument % 3 == 0)
        await(&never);
    else if ((uintptr_t)argument % 3 == 1)
        must_be(system("exec sleep 600") == 0);
    while (pause()) {}
    return argument;
}

static uint64_t cancels(uint64_t value)
{
    pthread_t thread;
    void *result;
    must(pthread_create(&thread, NULL, blocks, (void *)value));
    jitter();
    must(pthread_cancel(thread));
    must(pthread_join(thread, &result));
    return result == PTHREAD_CANCELED;
}

static void *ask(void *server)
{
    unsigned char answer[512];
    must_be(res_init() == 0);
    _res.nscount = _res.retry = 1;
    _res.nsaddr_list[0] = *(struct sockaddr_in *)server;
    _res.retrans = 30;
    return (void *)(intptr_t)res_query("a.test", ns_c_in, ns_t_a, answer, sizeof answer);
}

// Plays the name server of a new thread. While that one waits, this one makes a lookup, and then answers or cancels it.
static uint64_t resolves(uint64_t value)
{
    static const char address_record[] = "\xc0\x0c\0\1\0\1\0\0\0\1\0\4\x7f\0\0\1";
    struct sockaddr_in server = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)}, client;
    socklen_t size = sizeof server;
    int own = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    must_be(bind(own, (void *)&server, size) == 0 && getsockname(own, (void *)&server, &size) == 0);
    pthread_t thread;
    must(pthread_create(&thread, NULL, ask, &server));
    char message[512], host[64];
    ssize_t length = recvfrom(own, message, 400, 0, (void *)&client, &size);
    must_be(length > 0 && getnameinfo((void *)&client, size, host, sizeof host, NULL, 0, NI_NUMERICHOST) == 0);
    message[2] |= 0x80, message[3] = 0x80, message[7] = 1;
    memcpy(message + length, address_record, 16);
    must_be(value % 2 ? pthread_cancel(thread) == 0 : sendto(own, message, length + 16, 0, (void *)&client, size) > 0);
    void *result;
    must(pthread_join(thread, &result));
    return (result == PTHREAD_CANCELED ? 1 : (intptr_t)result > 0 ? 2 : 3) + close(own);
}

struct call {
    const char *name;
    uint64_t (*run)(uint64_t);
    // The process may end during the call. It would leave no child behind, and no signal pending for the next image.
    bool may_linger;
};

#define CALL(name, may_linger) {#name, name, may_linger}
static const struct call calls[] = {
    CALL(locks, true),     CALL(prints, true),   CALL(complains, true), CALL(flushes, true),        CALL(opens, true),
    CALL(allocates, true), CALL(names, true),    CALL(dates, true),     CALL(matches, true),        CALL(lists, true),
    CALL(rolls, true),     CALL(walks, true),    CALL(joins, true),     CALL(loads, false),         CALL(forks, false),
    CALL(shells, false),   CALL(signals, false), CALL(ticks, false),    CALL(changes_group, false), CALL(requests, false),
    CALL(cancels, false),  CALL(resolves, false),
};
