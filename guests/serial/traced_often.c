// A handler walks the stack again and again while another thread can run, so that time slices end during and after the walks.
#include <execinfo.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unwind.h>

static atomic_int is_done;
static volatile int progress;

static _Unwind_Reason_Code count_frame(struct _Unwind_Context *context, void *count)
{
    ++*(int *)count;
    return _URC_NO_REASON;
}

static void on_signal(int number)
{
    void *frames[64];
    int count = 0;
    if (number == SIGUSR1)
        count = backtrace(frames, 64);
    else
        _Unwind_Backtrace(count_frame, &count);
    for (progress = 0; progress < 200 * count; progress++) {
    }
}

static void *spin(void *unused)
{
    // The output shows where each preemption was.
    for (int seen = 0; !is_done; sched_yield())
        if (seen != progress)
            printf("%d\n", seen = progress);
    return unused;
}

int main(void)
{
    pthread_t thread;
    signal(SIGUSR1, on_signal);
    signal(SIGUSR2, on_signal);
    pthread_create(&thread, NULL, spin, NULL);
    for (int round = 0; round < 2000; round++)
        pthread_kill(pthread_self(), round % 2 ? SIGUSR1 : SIGUSR2);
    is_done = 1;
    return pthread_join(thread, NULL);
}
