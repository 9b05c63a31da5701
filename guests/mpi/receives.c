// Blocking receives and probes with MPI_ANY_SOURCE and MPI_ANY_TAG, in all their
// forms and on several kinds of communicator. Every line of output varies.
// "2.1" is a message from rank 2 with tag 1; "f7" stands for seven failed probes.
#include "common.h"

// A phase in which `root` calls `receive` once for each message of the others' bursts.
static void phase(const char *label, int root, void (*receive)(int i))
{
    if (rank == root)
        for (int i = 0; i < incoming(); i++)
            receive(i);
    else
        send_burst(root, 3, WORLD);
    report(label);
}

static void any_source(void)
{
    if (rank == 0)
        receive_bursts(1, WORLD);
    else
        send_burst(0, 1, WORLD);
    report("any-source");
}

// Messages from one source keep their order, so the sender has to vary the tags:
// rank 1 tells rank 0 the sources of its own messages, as tags.
static void any_tag(void)
{
    int value, sources[incoming()];
    MPI_Status status;
    if (rank == 1) {
        for (int i = 0; i < incoming(); i++) {
            MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, 1, WORLD, &status);
            check(source_of(value) == status.MPI_SOURCE);
            sources[i] = status.MPI_SOURCE;
        }
        for (int i = 0; i < incoming(); i++) {
            value = payload(rank, sources[i], 0);
            MPI_Send(&value, 1, MPI_INT, 0, sources[i], WORLD);
        }
    } else {
        send_burst(1, 1, WORLD);
    }
    for (int i = 0; rank == 0 && i < incoming(); i++) {
        MPI_Recv(&value, 1, MPI_INT, 1, MPI_ANY_TAG, WORLD, &status);
        note_message(value, &status);
    }
    report("any-tag");
}

static void ignore_status(int i)
{
    int value;
    MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, MPI_STATUS_IGNORE);
    check(index_of(value) <= i && tag_of(value) == 1 + index_of(value) % 3);
    note("%d.%d", source_of(value), tag_of(value));
}

// Rank 0 echoes each message to its sender in the call that receives the next.
static void sendrecv(const char *label, int replace)
{
    MPI_Status status;
    if (rank == 0) {
        int value = 0, previous = MPI_PROC_NULL;
        for (int i = 0; i < incoming(); i++) {
            int echo = value;
            if (replace)
                MPI_Sendrecv_replace(&value, 1, MPI_INT, previous, 9, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
            else
                MPI_Sendrecv(&echo, 1, MPI_INT, previous, 9, &value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD,
                             &status);
            note_message(value, &status);
            previous = status.MPI_SOURCE;
        }
        MPI_Send(&value, 1, MPI_INT, previous, 9, WORLD);
    } else {
        int echoes[BURST];
        MPI_Request requests[BURST];
        for (int i = 0; i < BURST; i++)
            MPI_Irecv(&echoes[i], 1, MPI_INT, 0, 9, WORLD, &requests[i]);
        send_burst(0, 3, WORLD);
        MPI_Waitall(BURST, requests, MPI_STATUSES_IGNORE);
        for (int i = 0; i < BURST; i++)
            check(echoes[i] == payload(rank, 1 + i % 3, i));
    }
    report(label);
}

static void receive_probed(const MPI_Status *status)
{
    int value, count;
    MPI_Get_count(status, MPI_INT, &count);
    check(count == 1);
    MPI_Recv(&value, count, MPI_INT, status->MPI_SOURCE, status->MPI_TAG, WORLD, MPI_STATUS_IGNORE);
    note_message(value, status);
}

static void probe(int i)
{
    (void)i;
    MPI_Status status;
    MPI_Probe(MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
    receive_probed(&status);
}

static void poll_and_receive(int source, int tag)
{
    int found, failures = 0;
    MPI_Status status;
    while (MPI_Iprobe(source, tag, WORLD, &found, &status), !found)
        poll_failed(&failures);
    note("f%d", failures);
    receive_probed(&status);
}

static void iprobe(int i)
{
    (void)i;
    poll_and_receive(MPI_ANY_SOURCE, MPI_ANY_TAG);
}

// No wildcard: only the numbers of failures vary.
static void iprobe_fixed(int i)
{
    poll_and_receive(1 + i % (size - 1), 1 + i / (size - 1) % 3);
}

static void mprobe(int i)
{
    int value;
    MPI_Message message;
    MPI_Status status;
    // The status comes from the probe and from the receive in turn.
    MPI_Mprobe(MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &message, i % 2 ? &status : MPI_STATUS_IGNORE);
    MPI_Mrecv(&value, 1, MPI_INT, &message, i % 2 ? MPI_STATUS_IGNORE : &status);
    check(message == MPI_MESSAGE_NULL);
    note_message(value, &status);
}

static void improbe(int i)
{
    int value, found, failures = 0;
    MPI_Message message;
    MPI_Request request;
    MPI_Status status;
    while (MPI_Improbe(MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &found, &message, &status), !found)
        poll_failed(&failures);
    MPI_Imrecv(&value, 1, MPI_INT, &message, &request);
    MPI_Wait(&request, i % 2 ? MPI_STATUS_IGNORE : &status);
    note("f%d", failures);
    note_message(value, &status);
}

// Each burst ends with a message of 1 MB, which needs the rendezvous protocol.
static void large(void)
{
    enum { LENGTH = (1 << 20) / sizeof(int) };
    static int buffer[LENGTH];
    if (rank == 0) {
        for (int i = 0; i < incoming() + size - 1; i++) {
            int count;
            MPI_Status status;
            MPI_Recv(buffer, LENGTH, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
            MPI_Get_count(&status, MPI_INT, &count);
            check(count == (status.MPI_TAG == 9 ? LENGTH : 1));
            for (int k = 0; k < count; k++)
                check(buffer[k] == buffer[0] + k);
            note_message(buffer[0], &status);
        }
    } else {
        for (int k = 0; k < LENGTH; k++)
            buffer[k] = payload(rank, 9, 0) + k;
        send_burst(0, 3, WORLD);
        MPI_Send(buffer, LENGTH, MPI_INT, 0, 9, WORLD);
    }
    report("large");
}

// Every sixth send is synchronous: it returns only when rank 0 has matched it.
static void ssend(void)
{
    if (rank == 0)
        receive_bursts(MPI_ANY_TAG, WORLD);
    for (int i = 0; rank != 0 && i < BURST; i++) {
        int synchronous = i % 6 == 5, tag = 1 + synchronous, value = payload(rank, tag, i);
        random_pause();
        (synchronous ? MPI_Ssend : MPI_Send)(&value, 1, MPI_INT, 0, tag, WORLD);
    }
    report("ssend");
}

// Calls on MPI_PROC_NULL return at once and leave the buffer alone, between real receives.
static void proc_null(int i)
{
    int value = -1, found = 1, count;
    MPI_Message message;
    MPI_Status status;
    MPI_Send(&value, 1, MPI_INT, MPI_PROC_NULL, 1, WORLD);
    switch (i % 4) {
    case 0:
        MPI_Recv(&value, 1, MPI_INT, MPI_PROC_NULL, MPI_ANY_TAG, WORLD, &status);
        break;
    case 1:
        MPI_Probe(MPI_PROC_NULL, MPI_ANY_TAG, WORLD, &status);
        break;
    case 2:
        MPI_Iprobe(MPI_PROC_NULL, MPI_ANY_TAG, WORLD, &found, &status);
        break;
    default:
        MPI_Mprobe(MPI_PROC_NULL, MPI_ANY_TAG, WORLD, &message, &status);
        check(message == MPI_MESSAGE_NO_PROC);
        MPI_Mrecv(&value, 1, MPI_INT, &message, MPI_STATUS_IGNORE);
    }
    MPI_Get_count(&status, MPI_INT, &count);
    check(found && value == -1 && count == 0);
    check(status.MPI_SOURCE == MPI_PROC_NULL && status.MPI_TAG == MPI_ANY_TAG);
    ignore_status(i);
}

// The ranks are reversed, so a source in this communicator is not the one in MPI_COMM_WORLD.
static void split(void)
{
    MPI_Comm reversed;
    MPI_Comm_split(WORLD, 0, -rank, &reversed);
    if (rank == size - 1)
        receive_bursts(MPI_ANY_TAG, reversed);
    else
        send_burst(0, 3, reversed);
    MPI_Comm_free(&reversed);
    report("split");
}

// Rank 0 is one group and the rest are the other. Sources are ranks in the remote group.
static void intercommunicator(void)
{
    MPI_Comm group, inter;
    MPI_Comm_split(WORLD, rank != 0, rank, &group);
    MPI_Intercomm_create(group, 0, WORLD, rank == 0 ? 1 : 0, 9, &inter);
    if (rank == 0)
        receive_bursts(MPI_ANY_TAG, inter);
    else
        send_burst(0, 3, inter);
    MPI_Comm_free(&inter);
    MPI_Comm_free(&group);
    report("intercommunicator");
}

#if MPI_VERSION >= 4
static void large_count(int i)
{
    int value = 0;
    MPI_Count count;
    MPI_Message message;
    MPI_Request request;
    MPI_Status status;
    switch (i % 6) {
    case 0:
        MPI_Recv_c(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
        break;
    case 1:
        MPI_Irecv_c(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &request);
        MPI_Wait(&request, &status);
        break;
    case 2:
        MPI_Sendrecv_c(&i, 1, MPI_INT, MPI_PROC_NULL, 1, &value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD,
                       &status);
        break;
    case 3:
        MPI_Sendrecv_replace_c(&value, 1, MPI_INT, MPI_PROC_NULL, 1, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
        break;
    case 4:
        MPI_Mprobe(MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &message, MPI_STATUS_IGNORE);
        MPI_Mrecv_c(&value, 1, MPI_INT, &message, &status);
        break;
    default:
        MPI_Mprobe(MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &message, MPI_STATUS_IGNORE);
        MPI_Imrecv_c(&value, 1, MPI_INT, &message, &request);
        MPI_Wait(&request, &status);
    }
    MPI_Get_count_c(&status, MPI_INT, &count);
    check(count == 1);
    note_message(value, &status);
}
#endif

int main(int argc, char **argv)
{
    start(&argc, &argv, MPI_THREAD_SINGLE);
    any_source();
    any_tag();
    wildcard_phase("any-both");
    phase("status-ignore", 2, ignore_status);
    sendrecv("sendrecv", 0);
    sendrecv("sendrecv-replace", 1);
    phase("probe", 1, probe);
    phase("iprobe", 2, iprobe);
    phase("iprobe-fixed", 0, iprobe_fixed);
    phase("mprobe", 1, mprobe);
    phase("improbe", 0, improbe);
    large();
    ssend();
    phase("proc-null", 0, proc_null);
    split();
    intercommunicator();
#if MPI_VERSION >= 4
    phase("large-count", 0, large_count);
#endif
    MPI_Finalize();
    return 0;
}
