// The kernel uses MPI as if it were not thread-safe: every call is made under
// one mutex, and none of them blocks. Threads post their own sends and receives.
// One daemon thread per node tests them, wakes their owners, and probes for
// requests to create threads.
#include "kernel.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { MOST_SERVICES = 16, IDLE_MICROSECONDS = 100 };

// A thread that another node has asked for.
struct remote_thread {
    pthread_t thread;
    a0_service service;
    int caller, bytes;
    void *argument;
    a0_request arrival; // of the argument
    struct remote_thread *next;
};

int a0_self, a0_nodes;

static int port_count, service_count;
static a0_function *services[MOST_SERVICES];
static pthread_t daemon_thread;

// A port is a tag in MPI_COMM_WORLD, and a service is a tag in this communicator.
static MPI_Comm service_comm;

// The mutex guards MPI and the variables below it.
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t completion = PTHREAD_COND_INITIALIZER;
static a0_request *pending;
static struct remote_thread *remote_threads;
static int stopping;

// Does not take the mutex, which the caller may hold. The launcher ends the other nodes.
void a0_abort(const char *reason)
{
    fprintf(stderr, "node %d: %s\n", a0_self, reason);
    abort();
}

a0_port a0_declare_port(void)
{
    return port_count++;
}

a0_service a0_declare_service(a0_function *function)
{
    if (service_count == MOST_SERVICES)
        a0_abort("too many services");
    services[service_count] = function;
    return service_count++;
}

// Hands a posted request to the daemon. The caller holds the mutex.
static void enqueue(a0_request *request)
{
    request->done = 0;
    request->next = pending;
    pending = request;
}

static void post_send(int node, int tag, MPI_Comm comm, const void *data, int bytes, a0_request *request)
{
    pthread_mutex_lock(&mutex);
    MPI_Isend(data, bytes, MPI_BYTE, node, tag, comm, &request->mpi);
    request->source = a0_self;
    enqueue(request);
    pthread_mutex_unlock(&mutex);
}

void a0_isend(int node, a0_port port, const void *data, int bytes, a0_request *request)
{
    post_send(node, port, MPI_COMM_WORLD, data, bytes, request);
}

void a0_irecv(int node, a0_port port, void *data, int bytes, a0_request *request)
{
    pthread_mutex_lock(&mutex);
    MPI_Irecv(data, bytes, MPI_BYTE, node, port, MPI_COMM_WORLD, &request->mpi);
    request->source = node;
    enqueue(request);
    pthread_mutex_unlock(&mutex);
}

int a0_test(a0_request *request)
{
    pthread_mutex_lock(&mutex);
    int done = request->done;
    pthread_mutex_unlock(&mutex);
    return done;
}

void a0_wait(a0_request *request)
{
    pthread_mutex_lock(&mutex);
    while (!request->done)
        pthread_cond_wait(&completion, &mutex);
    pthread_mutex_unlock(&mutex);
}

void a0_send(int node, a0_port port, const void *data, int bytes)
{
    a0_request request;
    a0_isend(node, port, data, bytes, &request);
    a0_wait(&request);
}

int a0_recv(int node, a0_port port, void *data, int bytes)
{
    a0_request request;
    a0_irecv(node, port, data, bytes, &request);
    a0_wait(&request);
    return request.source;
}

void a0_barrier(void)
{
    a0_request request = {.source = a0_self};
    pthread_mutex_lock(&mutex);
    MPI_Ibarrier(MPI_COMM_WORLD, &request.mpi);
    enqueue(&request);
    pthread_mutex_unlock(&mutex);
    a0_wait(&request);
}

void a0_start_remote(int node, a0_service service, const void *argument, int bytes)
{
    a0_request request;
    post_send(node, service, service_comm, argument, bytes, &request);
    a0_wait(&request);
}

static void *run_service(void *pointer)
{
    struct remote_thread *remote = pointer;
    a0_wait(&remote->arrival);
    services[remote->service](remote->caller, remote->argument, remote->bytes);
    return NULL;
}

// Creates a thread if another node has asked for one. Returns whether it has.
static int probe_services(void)
{
    int found;
    MPI_Status status;
    MPI_Iprobe(MPI_ANY_SOURCE, MPI_ANY_TAG, service_comm, &found, &status);
    if (!found)
        return 0;
    struct remote_thread *remote = calloc(1, sizeof *remote);
    remote->service = status.MPI_TAG;
    remote->caller = remote->arrival.source = status.MPI_SOURCE;
    MPI_Get_count(&status, MPI_BYTE, &remote->bytes);
    remote->argument = malloc(remote->bytes);
    MPI_Irecv(remote->argument, remote->bytes, MPI_BYTE, remote->caller, remote->service, service_comm,
              &remote->arrival.mpi);
    enqueue(&remote->arrival);
    remote->next = remote_threads;
    remote_threads = remote;
    if (pthread_create(&remote->thread, NULL, run_service, remote) != 0)
        a0_abort("cannot create a thread");
    return 1;
}

// Tests each pending request once. Returns whether any has completed.
static int test_requests(void)
{
    int any = 0;
    for (a0_request **link = &pending; *link;) {
        a0_request *request = *link;
        MPI_Status status;
        MPI_Test(&request->mpi, &request->done, &status);
        if (request->done) {
            if (request->source == A0_ANY_SOURCE)
                request->source = status.MPI_SOURCE;
            *link = request->next;
            any = 1;
        } else {
            link = &request->next;
        }
    }
    if (any)
        pthread_cond_broadcast(&completion);
    return any;
}

static void *run_daemon(void *unused)
{
    for (int stop = 0; !stop;) {
        pthread_mutex_lock(&mutex);
        int busy = probe_services();
        busy |= test_requests();
        stop = stopping;
        pthread_mutex_unlock(&mutex);
        if (!busy)
            usleep(IDLE_MICROSECONDS);
    }
    return unused;
}

void a0_init(int *argc, char ***argv)
{
    int provided;
    MPI_Init_thread(argc, argv, MPI_THREAD_SERIALIZED, &provided);
    MPI_Comm_rank(MPI_COMM_WORLD, &a0_self);
    MPI_Comm_size(MPI_COMM_WORLD, &a0_nodes);
    if (provided < MPI_THREAD_SERIALIZED)
        a0_abort("MPI does not support threads");
    MPI_Comm_dup(MPI_COMM_WORLD, &service_comm);
    if (pthread_create(&daemon_thread, NULL, run_daemon, NULL) != 0)
        a0_abort("cannot create the daemon");
}

void a0_terminate(void)
{
    // After the barrier, no node asks for threads any more.
    a0_barrier();
    pthread_mutex_lock(&mutex);
    struct remote_thread *remote = remote_threads;
    pthread_mutex_unlock(&mutex);
    while (remote) {
        struct remote_thread *next = remote->next;
        pthread_join(remote->thread, NULL);
        free(remote->argument);
        free(remote);
        remote = next;
    }

    pthread_mutex_lock(&mutex);
    stopping = 1;
    pthread_mutex_unlock(&mutex);
    pthread_join(daemon_thread, NULL);
    MPI_Comm_free(&service_comm);
    MPI_Finalize();
}
