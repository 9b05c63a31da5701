// The scenarios of figures 11 to 14 of the ATHAPASCAN-0 report, and remote thread
// creation, on the kernel in this folder. In each figure, two threads "a" and "b"
// of node 0 receive from threads on other nodes, several times over. "a2.5" says
// that thread a got message 5 of node 2; "f7" stands for seven failed tests.
//
// Every line varies. The comment on each figure says what varies, and why.
#include "../mpi/common.h"
#include "kernel.h"

#include <pthread.h>

enum { ROUNDS = 10 };

static a0_port ports[2], result_port;
static a0_service square_service;

static void require(int condition)
{
    if (!condition)
        a0_abort("wrong payload");
}

// Guards the transcript, and the order in which figure 14 posts its receives.
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void received(int thread, int source, a0_port port, int value)
{
    require(source_of(value) == source && tag_of(value) == port);
    pthread_mutex_lock(&lock);
    note("%c%d.%d", 'a' + thread, source, index_of(value));
    pthread_mutex_unlock(&lock);
}

static void send_messages(a0_port port, int count)
{
    for (int i = 0; i < count; i++) {
        int value = payload(a0_self, port, i);
        random_pause();
        a0_send(0, port, &value, sizeof value);
    }
}

// Figure 11: two nodes send to two ports, and each thread names its source.
// What a thread gets is fixed. Only the order of the two threads' receives varies.
static void figure_11(int thread, int round)
{
    int value, source = a0_recv(1 + thread, ports[thread], &value, sizeof value);
    require(index_of(value) == round);
    received(thread, source, ports[thread], value);
}

// Figure 12 is a replay of figure 11 in which the other thread comes first, and
// must be held back. Here the receives are non-blocking, so that the order of
// the threads in the kernel shows in the numbers of failed tests as well.
static void figure_12(int thread, int round)
{
    int value, failures = 0;
    a0_request request;
    a0_irecv(1 + thread, ports[thread], &value, sizeof value, &request);
    while (!a0_test(&request))
        poll_failed(&failures);
    require(index_of(value) == round);
    pthread_mutex_lock(&lock);
    note("%c:f%d", 'a' + thread, failures);
    pthread_mutex_unlock(&lock);
    received(thread, request.source, ports[thread], value);
}

// Figure 13: two nodes send to the same port, and both threads receive from any
// source. Which thread gets which message varies even for one order of the
// threads, so a replay needs the sources too.
static void figure_13(int thread, int round)
{
    (void)round;
    int value, source = a0_recv(A0_ANY_SOURCE, ports[0], &value, sizeof value);
    received(thread, source, ports[0], value);
}

// Figure 14: as figure 13, but one node sends all messages, and they keep their
// order. The nth receive always gets the nth message, so which thread gets it
// varies only with the order of the threads.
static void figure_14(int thread, int round)
{
    (void)round;
    static int posted;
    int value;
    a0_request request;
    pthread_mutex_lock(&lock);
    int nth = posted++;
    a0_irecv(A0_ANY_SOURCE, ports[0], &value, sizeof value, &request);
    pthread_mutex_unlock(&lock);
    a0_wait(&request);
    require(index_of(value) == nth);
    received(thread, request.source, ports[0], value);
}

struct receiver {
    int thread;
    void (*receive)(int thread, int round);
};

static void *run_receiver(void *pointer)
{
    const struct receiver *receiver = pointer;
    for (int round = 0; round < ROUNDS; round++) {
        random_pause();
        receiver->receive(receiver->thread, round);
    }
    return NULL;
}

static void finish(const char *label)
{
    if (a0_self == 0) {
        printf("%s:%s\n", label, transcript);
        fflush(stdout);
        transcript_length = 0;
    }
    a0_barrier();
}

// Node 1 sends to the first port, and `second_node` to `second_port`.
static void figure(const char *label, void (*receive)(int, int), int second_node, a0_port second_port)
{
    if (a0_self == 0) {
        pthread_t threads[2];
        struct receiver receivers[2] = {{0, receive}, {1, receive}};
        for (int t = 0; t < 2; t++)
            if (pthread_create(&threads[t], NULL, run_receiver, &receivers[t]) != 0)
                a0_abort("cannot create a thread");
        for (int t = 0; t < 2; t++)
            pthread_join(threads[t], NULL);
    } else if (a0_self == 1) {
        send_messages(ports[0], second_node == 1 ? 2 * ROUNDS : ROUNDS);
    } else if (a0_self == second_node) {
        send_messages(second_port, ROUNDS);
    }
    finish(label);
}

struct result {
    int number, square, ticket;
};

// The ticket tells in which order the threads of this node got to the lock.
static void square(int caller, const void *argument, int bytes)
{
    static int tickets;
    struct result result;
    require(bytes == sizeof(int));
    result.number = *(const int *)argument;
    result.square = result.number * result.number;
    random_pause();
    pthread_mutex_lock(&lock);
    result.ticket = tickets++;
    pthread_mutex_unlock(&lock);
    a0_send(caller, result_port, &result, sizeof result);
}

// Node 0 starts threads on all nodes, and collects their results from any source.
// The order of the results and the tickets vary.
static void remote_threads(void)
{
    enum { THREADS = 12 };
    for (int number = 0; a0_self == 0 && number < THREADS; number++)
        a0_start_remote(number % a0_nodes, square_service, &number, sizeof number);
    for (int i = 0; a0_self == 0 && i < THREADS; i++) {
        struct result result;
        int source = a0_recv(A0_ANY_SOURCE, result_port, &result, sizeof result);
        require(source == result.number % a0_nodes && result.square == result.number * result.number);
        note("%d@%d#%d", result.number, source, result.ticket);
    }
    finish("remote-threads");
}

int main(int argc, char **argv)
{
    ports[0] = a0_declare_port();
    ports[1] = a0_declare_port();
    result_port = a0_declare_port();
    square_service = a0_declare_service(square);
    a0_init(&argc, &argv);
    if (a0_nodes < 3)
        a0_abort("needs three nodes");

    figure("figure-11", figure_11, 2, ports[1]);
    figure("figure-12", figure_12, 2, ports[1]);
    figure("figure-13", figure_13, 2, ports[0]);
    figure("figure-14", figure_14, 1, ports[0]);
    remote_threads();
    a0_terminate();
    return 0;
}
