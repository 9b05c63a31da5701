/* Small things that depend on the version of glibc.
 *
 * libc version|behaviour|probed|thread_id|random */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <gnu/libc-version.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <unistd.h>

static void *nothing(void *argument)
{
    return argument;
}

/* Prints the same with and without relive. */
static void behaviour(void)
{
    const char *error = dlerror();
    printf("dlerror: %s\n", error ? error : "none");
    pthread_t thread;
    pthread_create(&thread, NULL, nothing, NULL);
    pthread_join(thread, NULL);
    error = dlerror();
    printf("dlerror with threads: %s\n", error ? error : "none");
    /* The oldest version of fmemopen refuses an empty buffer. */
    printf("fmemopen of 0 bytes: %s\n", fmemopen("", 0, "r") ? "a stream" : strerror(errno));
    volatile size_t alignment = 24;
    void *volatile block = aligned_alloc(alignment, 48);
    printf("aligned_alloc(24): %s\n", block ? "a block" : strerror(errno));
}

static void report(const char *name, int is_right)
{
    printf("%s: %s\n", name, is_right ? "ok" : strerror(errno));
}

/* relive exports these on every glibc. One that is found must work, or fail with ENOSYS. */
static void probed(void)
{
    int (*open_by)(int, const char *, const void *, size_t) = dlsym(RTLD_DEFAULT, "openat2");
    const unsigned long read_only[3] = {0};
    report("openat2", !open_by || open_by(AT_FDCWD, "/", read_only, sizeof read_only) >= 0 || errno == ENOSYS);

    int (*wait_for)(int, struct epoll_event *, int, const struct timespec *, void *) = dlsym(RTLD_DEFAULT, "epoll_pwait2");
    struct epoll_event event;
    const struct timespec at_once = {0};
    report("epoll_pwait2", !wait_for || wait_for(epoll_create1(0), &event, 1, &at_once, NULL) == 0 || errno == ENOSYS);

    int (*scan)(FILE *, const char *, ...) = dlsym(RTLD_DEFAULT, "__isoc23_fscanf");
    int number = 0;
    report("__isoc23_fscanf", !scan || (scan(fmemopen("42", 2, "r"), "%d", &number) == 1 && number == 42));
}

static void *name_thread(void *other)
{
    pid_t (*id_of)(pthread_t) = dlsym(RTLD_DEFAULT, "pthread_gettid_np");
    pid_t own = id_of(pthread_self());
    printf("same as gettid: %d, id %d\n", own == gettid() && id_of(*(pthread_t *)other) == getpid(), own);
    return NULL;
}

/* From 2.41 on, glibc gets these bytes from the vDSO if the kernel offers that. */
static void *print_random(void *unused)
{
    unsigned long number = 0;
    ssize_t count = getrandom(&number, sizeof number, 0);
    printf("%zd bytes: %lx\n", count, number);
    return unused;
}

int main(int count, char **arguments)
{
    const char *what = count == 2 ? arguments[1] : "";
    pthread_t thread, self = pthread_self();
    if (strcmp(what, "version") == 0)
        puts(gnu_get_libc_version());
    else if (strcmp(what, "behaviour") == 0)
        behaviour();
    else if (strcmp(what, "probed") == 0)
        probed();
    else if (strcmp(what, "thread_id") == 0)
        return pthread_create(&thread, NULL, name_thread, &self) || pthread_join(thread, NULL);
    else if (strcmp(what, "random") == 0)
        return pthread_create(&thread, NULL, print_random, NULL) || print_random(NULL) || pthread_join(thread, NULL);
    else
        return 2;
}
