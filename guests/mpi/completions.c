// Non-blocking receives and every way to complete them: the Wait and Test
// families, MPI_Request_get_status, persistent requests, MPI_Cancel, and errors
// that are returned. Every line of output varies. "#5 2.1" says that request 5
// got a message from rank 2 with tag 1; "f7" stands for seven failed tests.
#include "common.h"

enum { WILDCARD_TAG = 1, FIXED_TAG = 2, UNUSED_TAG = 8, REPLY_TAG = 9 };

// The array of requests that rank 0 completes in each of the first phases.
static int count, pending;
static enum kind { NOTHING, SEND, RECEIVE } *kinds;
static int *values, *indices;
static MPI_Request *requests;
static MPI_Status *statuses;

// Posts a null request, an inactive one, and for each other rank a small send
// and the receives for its burst, with a wildcard and a fixed source in turn.
static void post(void)
{
    kinds[0] = kinds[1] = NOTHING;
    requests[0] = MPI_REQUEST_NULL;
    MPI_Recv_init(&values[1], 1, MPI_INT, MPI_ANY_SOURCE, UNUSED_TAG, WORLD, &requests[1]);
    int n = 2;
    for (int other = 1; other < size; other++) {
        kinds[n] = SEND;
        values[n] = payload(0, REPLY_TAG, 0);
        MPI_Isend(&values[n], 1, MPI_INT, other, REPLY_TAG, WORLD, &requests[n]);
        n++;
        for (int i = 0; i < BURST; i++, n++) {
            kinds[n] = RECEIVE;
            values[n] = -1;
            if (i % 4 == 3)
                MPI_Irecv(&values[n], 1, MPI_INT, other, FIXED_TAG, WORLD, &requests[n]);
            else
                MPI_Irecv(&values[n], 1, MPI_INT, MPI_ANY_SOURCE, WILDCARD_TAG, WORLD, &requests[n]);
        }
    }
    pending = count - 2;
}

// Notes that request n has completed. The status may be NULL.
static void completed(int n, const MPI_Status *status)
{
    if (kinds[n] == NOTHING)
        return;
    check(requests[n] == MPI_REQUEST_NULL);
    note("#%d", n);
    if (kinds[n] == RECEIVE) {
        check(values[n] > 0);
        if (status)
            note_message(values[n], status);
        else
            note("%d.%d", source_of(values[n]), tag_of(values[n]));
    }
    kinds[n] = NOTHING;
    pending--;
}

static void phase(const char *label, void (*complete)(void))
{
    if (rank == 0) {
        post();
        complete();
        check(pending == 0);
        MPI_Request_free(&requests[1]);
    } else {
        int value;
        for (int i = 0; i < BURST; i++) {
            int tag = i % 4 == 3 ? FIXED_TAG : WILDCARD_TAG;
            value = payload(rank, tag, i);
            random_pause();
            MPI_Send(&value, 1, MPI_INT, 0, tag, WORLD);
        }
        MPI_Recv(&value, 1, MPI_INT, 0, REPLY_TAG, WORLD, MPI_STATUS_IGNORE);
        check(value == payload(0, REPLY_TAG, 0));
    }
    report(label);
}

// Completes the requests in the reverse of the order in which they were posted.
static void by_wait(void)
{
    for (int n = count - 1; n >= 0; n--) {
        MPI_Wait(&requests[n], n % 2 ? statuses : MPI_STATUS_IGNORE);
        completed(n, n % 2 ? statuses : NULL);
    }
}

// The "any" and "some" loops run until MPI says that no active request is left.
static void by_waitany(void)
{
    int n;
    while (MPI_Waitany(count, requests, &n, statuses), n != MPI_UNDEFINED)
        completed(n, statuses);
}

static void by_waitsome(void)
{
    for (int done, ignore = 0;; ignore = !ignore) {
        MPI_Waitsome(count, requests, &done, indices, ignore ? MPI_STATUSES_IGNORE : statuses);
        if (done == MPI_UNDEFINED)
            return;
        note("n%d", done);
        for (int k = 0; k < done; k++)
            completed(indices[k], ignore ? NULL : &statuses[k]);
    }
}

static void by_waitall(void)
{
    MPI_Waitall(count, requests, statuses);
    for (int n = 0; n < count; n++)
        completed(n, &statuses[n]);
}

// Tests the requests in turn, so that failures on different requests interleave.
static void by_test(void)
{
    int done, failures = 0, rounds = 0;
    while (pending > 0) {
        for (int n = count - 1; n >= 0; n--) {
            MPI_Test(&requests[n], &done, statuses);
            if (done)
                completed(n, statuses);
            else
                failures++;
        }
        poll_failed(&rounds);
    }
    note("f%d", failures);
}

static void by_testany(void)
{
    for (;;) {
        int n, done, failures = 0;
        while (MPI_Testany(count, requests, &n, &done, statuses), !done)
            poll_failed(&failures);
        if (n == MPI_UNDEFINED)
            return;
        note("f%d", failures);
        completed(n, statuses);
    }
}

static void by_testsome(void)
{
    for (;;) {
        int done, failures = 0;
        while (MPI_Testsome(count, requests, &done, indices, statuses), done == 0)
            poll_failed(&failures);
        if (done == MPI_UNDEFINED)
            return;
        note("f%d n%d", failures, done);
        for (int k = 0; k < done; k++)
            completed(indices[k], &statuses[k]);
    }
}

static void by_testall(void)
{
    int done, failures = 0;
    while (MPI_Testall(count, requests, &done, MPI_STATUSES_IGNORE), !done)
        poll_failed(&failures);
    note("f%d", failures);
    for (int n = 0; n < count; n++)
        completed(n, NULL);
}

// Frees a request that MPI_Request_get_status found complete. Its data must be there already.
static void release(int n, const MPI_Status *status)
{
    check(kinds[n] != RECEIVE || source_of(values[n]) == status->MPI_SOURCE);
    MPI_Wait(&requests[n], MPI_STATUS_IGNORE);
    completed(n, status);
}

static void by_get_status(void)
{
    for (int n = 0; n < count; n++) {
        int done, failures = 0;
        while (MPI_Request_get_status(requests[n], &done, statuses), !done)
            poll_failed(&failures);
        note("f%d", failures);
        release(n, statuses);
    }
}

#if MPI_VERSION > 4 || (MPI_VERSION == 4 && MPI_SUBVERSION >= 1)
#define HAVE_GET_STATUS_ARRAYS

static void by_get_status_any(void)
{
    while (pending > 0) {
        int n, done, failures = 0;
        while (MPI_Request_get_status_any(count, requests, &n, &done, statuses), !done)
            poll_failed(&failures);
        note("f%d", failures);
        release(n, statuses);
    }
}

static void by_get_status_some(void)
{
    while (pending > 0) {
        int done, failures = 0;
        while (MPI_Request_get_status_some(count, requests, &done, indices, statuses), done == 0)
            poll_failed(&failures);
        note("f%d n%d", failures, done);
        for (int k = 0; k < done; k++)
            release(indices[k], &statuses[k]);
    }
}

static void by_get_status_all(void)
{
    int done, failures = 0;
    while (MPI_Request_get_status_all(count, requests, &done, statuses), !done)
        poll_failed(&failures);
    note("f%d", failures);
    for (int n = 0; n < count; n++)
        release(n, &statuses[n]);
}
#endif

// One wildcard request matches another source at each start. It is started and
// completed through copies of its handle, and freed through the original.
static void persistent(void)
{
    int value;
    MPI_Request original;
    if (rank == 1) {
        MPI_Recv_init(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &original);
        for (int i = 0; i < incoming(); i++) {
            MPI_Request started = original, awaited = original;
            MPI_Status status;
            MPI_Start(&started);
            MPI_Wait(&awaited, &status);
            check(started == original && awaited == original);
            note_message(value, &status);
        }
    } else {
        MPI_Send_init(&value, 1, MPI_INT, 1, 1, WORLD, &original);
        for (int i = 0; i < BURST; i++) {
            value = payload(rank, 1, i);
            random_pause();
            MPI_Start(&original);
            MPI_Wait(&original, MPI_STATUS_IGNORE);
        }
    }
    MPI_Request_free(&original);
    report("persistent");
}

// Three wildcard requests, one for each tag, are started together again and again.
static void startall(void)
{
    if (rank == 0) {
        MPI_Request three[3];
        for (int n = 0; n < 3; n++)
            MPI_Recv_init(&values[n], 1, MPI_INT, MPI_ANY_SOURCE, 3 - n, WORLD, &three[n]);
        for (int round = 0; round < incoming() / 3; round++) {
            MPI_Startall(3, three);
            for (int k = 0; k < 3; k++) {
                int n, done, failures = 0;
                while (MPI_Testany(3, three, &n, &done, statuses), !done)
                    poll_failed(&failures);
                note("f%d #%d", failures, n);
                note_message(values[n], statuses);
            }
        }
        for (int n = 0; n < 3; n++)
            MPI_Request_free(&three[n]);
    } else {
        send_burst(0, 3, WORLD);
    }
    report("startall");
}

// Gives a receive a moment to match, and cancels it. Returns 1 if it got a
// message all the same, and notes "x" if not.
static int try_to_cancel(MPI_Request *request, const int *value)
{
    int found, cancelled;
    MPI_Status status;
    usleep(200);
    MPI_Iprobe(MPI_ANY_SOURCE, UNUSED_TAG, WORLD, &found, MPI_STATUS_IGNORE); // lets MPI make progress
    check(!found);
    MPI_Cancel(request);
    MPI_Wait(request, &status);
    MPI_Test_cancelled(&status, &cancelled);
    if (cancelled) {
        check(*value == -1);
        note("x");
    } else {
        note_message(*value, &status);
    }
    return !cancelled;
}

enum receive { WILDCARD, FIXED, PERSISTENT };

// Rank 0 cancels every receive, until it has lost that race for all messages.
static void cancel(const char *label, enum receive how)
{
    if (rank == 0) {
        int value;
        MPI_Request request;
        if (how == PERSISTENT)
            MPI_Recv_init(&value, 1, MPI_INT, MPI_ANY_SOURCE, 1, WORLD, &request);
        for (int got = 0; got < incoming(); got += try_to_cancel(&request, &value)) {
            value = -1;
            if (how == PERSISTENT)
                MPI_Start(&request);
            else
                MPI_Irecv(&value, 1, MPI_INT, how == FIXED ? 1 + got % (size - 1) : MPI_ANY_SOURCE, 1, WORLD, &request);
        }
        if (how == PERSISTENT)
            MPI_Request_free(&request);
    } else {
        send_burst(0, 1, WORLD);
    }
    report(label);
}

// A receive that can never match is pending during other receives. It is then
// cancelled and freed, so the program never sees its status.
static void cancel_and_free(void)
{
    static int never;
    if (rank == 0) {
        MPI_Request request;
        MPI_Irecv(&never, 1, MPI_INT, MPI_ANY_SOURCE, UNUSED_TAG, WORLD, &request);
        receive_bursts(1, WORLD);
        MPI_Cancel(&request);
        MPI_Request_free(&request);
    } else {
        send_burst(0, 1, WORLD);
    }
    report("cancel-free");
}

// Messages with tag 2 are too long for the buffer. The receive fails, but has matched.
static void truncated(void)
{
    MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_RETURN);
    for (int i = 0; rank != 0 && i < BURST; i++) {
        int tag = i % 4 == 1 ? 2 : 1, message[2] = {payload(rank, tag, i), 0};
        random_pause();
        MPI_Send(message, tag, MPI_INT, 0, tag, WORLD);
    }
    for (int i = 0; rank == 0 && i < incoming(); i++) {
        int value, error, class;
        MPI_Request request;
        MPI_Status status;
        if (i % 3 == 0) {
            error = MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
        } else {
            MPI_Irecv(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &request);
            error = i % 3 == 1 ? MPI_Wait(&request, &status) : MPI_Waitall(1, &request, &status);
        }
        MPI_Error_class(error, &class);
        if (class == MPI_ERR_IN_STATUS)
            MPI_Error_class(status.MPI_ERROR, &class);
        check(class == (status.MPI_TAG == 2 ? MPI_ERR_TRUNCATE : MPI_SUCCESS));
        if (class == MPI_SUCCESS)
            note_message(value, &status);
        else
            note("%d.truncated", status.MPI_SOURCE);
    }
    MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_ARE_FATAL);
    report("truncated");
}

int main(int argc, char **argv)
{
    start(&argc, &argv, MPI_THREAD_SINGLE);
    count = 2 + (size - 1) + incoming();
    kinds = calloc(count, sizeof *kinds);
    values = calloc(count, sizeof *values);
    indices = calloc(count, sizeof *indices);
    requests = calloc(count, sizeof *requests);
    statuses = calloc(count, sizeof *statuses);

    phase("wait", by_wait);
    phase("waitany", by_waitany);
    phase("waitsome", by_waitsome);
    phase("waitall", by_waitall);
    phase("test", by_test);
    phase("testany", by_testany);
    phase("testsome", by_testsome);
    phase("testall", by_testall);
    phase("get-status", by_get_status);
#ifdef HAVE_GET_STATUS_ARRAYS
    phase("get-status-any", by_get_status_any);
    phase("get-status-some", by_get_status_some);
    phase("get-status-all", by_get_status_all);
#endif
    persistent();
    startall();
    cancel("cancel-wildcard", WILDCARD);
    cancel("cancel-fixed", FIXED);
    cancel("cancel-persistent", PERSISTENT);
    cancel_and_free();
    // MPICH 5.0 now and then reports success for a truncated message, also without relive.
    if (MPI_VERSION < 5)
        truncated();
    MPI_Finalize();
    return 0;
}
