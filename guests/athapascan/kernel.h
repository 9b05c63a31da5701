// A small runtime after section 2 of "Execution replay of ATHAPASCAN-0 programs"
// (1999): threads on several nodes that communicate through ports, and create
// threads on other nodes. A node is an MPI rank. Threads of one node synchronise
// with pthread calls.
//
// Every node declares the same ports and services in the same order, and then
// calls a0_init. From then on, any thread may call the other functions.
#ifndef KERNEL_H
#define KERNEL_H

#include <mpi.h>

#define A0_ANY_SOURCE MPI_ANY_SOURCE

typedef int a0_port;
typedef int a0_service;

// A service is the first function of a remotely created thread.
typedef void a0_function(int caller, const void *argument, int bytes);

// A send or receive in progress. It must stay in place until it has completed.
typedef struct a0_request {
    int source; // of a completed receive
    // The rest belongs to the kernel.
    int done;
    MPI_Request mpi;
    struct a0_request *next;
} a0_request;

// This node's number, and the number of nodes.
extern int a0_self, a0_nodes;

a0_port a0_declare_port(void);
a0_service a0_declare_service(a0_function *function);
void a0_init(int *argc, char ***argv);

// Called by every node. Each thread that this node asked for must have started.
void a0_terminate(void);
_Noreturn void a0_abort(const char *reason);

// Returns when one thread of every node has called it.
void a0_barrier(void);

void a0_isend(int node, a0_port port, const void *data, int bytes, a0_request *request);
void a0_irecv(int node, a0_port port, void *data, int bytes, a0_request *request);
void a0_send(int node, a0_port port, const void *data, int bytes);

// Returns the node that sent the message.
int a0_recv(int node, a0_port port, void *data, int bytes);

// Returns whether the request has completed.
int a0_test(a0_request *request);
void a0_wait(a0_request *request);

// Has a new thread on that node run the service with a copy of the argument.
void a0_start_remote(int node, a0_service service, const void *argument, int bytes);

#endif
