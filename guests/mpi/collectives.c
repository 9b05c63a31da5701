// Calls that are deterministic themselves but write to the program's memory or
// call back into it: collectives of every buffer shape, derived datatypes,
// callbacks, buffered sends and MPI-IO. Also non-blocking collectives, polled.
//
// The first phase gives each rank a seed from the order of rank 0's wildcard
// receives. All later data depends on the seeds, so every line varies.
// Usage: collectives [no-file], where no-file leaves out MPI-IO.
#include "common.h"
#include <pthread.h>

static int *seeds;
static unsigned digest;

// Buffers of `room` integers, and the arguments of the "v" collectives: rank r
// has r + 1 items, and a gap of one item follows each rank's.
static int room, *in, *out, *counts, *offsets;

// Item i of rank r's data.
static int item(int r, int i)
{
    return seeds[r] + 7 * i;
}

// The sum of item i over the first `ranks` ranks.
static int sum(int ranks, int i)
{
    int total = 0;
    for (int r = 0; r < ranks; r++)
        total += item(r, i);
    return total;
}

// Checks a received value and adds it to the digest.
#define expect(got, wanted) (check((got) == (wanted)), digest = digest * 31 + (unsigned)(got))

// Puts this rank's data into `out`, and -1 into `in`.
static void reset(void)
{
    for (int i = 0; i < room; i++) {
        out[i] = item(rank, i);
        in[i] = -1;
    }
}

static void finish(const char *label)
{
    if (digest)
        note("%08x", digest);
    digest = 0;
    report(label);
    reset();
}

// `in` must hold two items from each rank, from item `first` on.
static void expect_pairs(int first)
{
    for (int i = 0; i < 2 * size; i++)
        expect(in[i], item(i / 2, first + i % 2));
    check(in[2 * size] == -1);
    reset();
}

// `in` must be laid out by `counts` and `offsets`, with its gaps untouched.
static void expect_ragged(int first)
{
    for (int r = 0; r < size; r++) {
        for (int i = 0; i < counts[r]; i++)
            expect(in[offsets[r] + i], item(r, first + i));
        check(in[offsets[r] + counts[r]] == -1);
    }
    reset();
}

// `in` must start with n items of rank r, from item `first` on.
static void expect_items(int n, int r, int first)
{
    for (int i = 0; i < n; i++)
        expect(in[i], item(r, first + i));
    check(in[n] == -1);
    reset();
}

// `in` must start with n sums over the first `ranks` ranks, from item `first` on.
static void expect_sums(int n, int ranks, int first)
{
    for (int i = 0; i < n; i++)
        expect(in[i], sum(ranks, first + i));
    reset();
}

static void poll_request(MPI_Request *request)
{
    int done, failures = 0;
    while (MPI_Test(request, &done, MPI_STATUS_IGNORE), !done)
        poll_failed(&failures);
    note("f%d", failures);
}

static void choose_seeds(void)
{
    if (rank == 0) {
        unsigned order = receive_bursts(MPI_ANY_TAG, WORLD);
        for (int r = 0; r < size; r++)
            seeds[r] = (int)((order + r) * 2654435761u % 1000003);
    } else {
        send_burst(0, 3, WORLD);
    }
    MPI_Bcast(seeds, size, MPI_INT, 0, WORLD);
    finish("seeds");
}

// The NBX sparse exchange: nobody knows how many messages will come. A rank
// enters the barrier once its own have been matched, and probes until all have.
static void nbx(void)
{
    int sends = 1 + seeds[rank] % 3, messages[3], entered = 0, done = 0, failures = 0;
    MPI_Request requests[3], barrier;
    for (int i = 0; i < sends; i++) {
        messages[i] = payload(rank, 1, i);
        random_pause();
        MPI_Issend(&messages[i], 1, MPI_INT, (rank + 1 + i % 2) % size, 1, WORLD, &requests[i]);
    }
    while (!done) {
        int found, value;
        MPI_Status status;
        MPI_Iprobe(MPI_ANY_SOURCE, 1, WORLD, &found, &status);
        if (found) {
            MPI_Recv(&value, 1, MPI_INT, status.MPI_SOURCE, 1, WORLD, MPI_STATUS_IGNORE);
            note_message(value, &status);
        } else {
            poll_failed(&failures);
        }
        if (entered) {
            MPI_Test(&barrier, &done, MPI_STATUS_IGNORE);
        } else {
            MPI_Testall(sends, requests, &entered, MPI_STATUSES_IGNORE);
            if (entered)
                MPI_Ibarrier(WORLD, &barrier);
        }
    }
    note("f%d", failures);
    finish("nbx");
}

static void non_blocking(void)
{
    MPI_Request request;
    random_pause();
    MPI_Iallreduce(out, in, 3, MPI_INT, MPI_SUM, WORLD, &request);
    poll_request(&request);
    expect_sums(3, size, 0);

    random_pause();
    MPI_Ibcast(rank == 1 ? out : in, 3, MPI_INT, 1, WORLD, &request);
    poll_request(&request);
    if (rank != 1)
        expect_items(3, 1, 0);

    random_pause();
    MPI_Igatherv(out, counts[rank], MPI_INT, in, counts, offsets, MPI_INT, 2, WORLD, &request);
    poll_request(&request);
    if (rank == 2)
        expect_ragged(0);
    finish("non-blocking");
}

static void rooted(void)
{
    MPI_Bcast(rank == 1 ? out : in, 3, MPI_INT, 1, WORLD);
    if (rank != 1)
        expect_items(3, 1, 0);
    MPI_Scatter(out, 2, MPI_INT, in, 2, MPI_INT, 1, WORLD);
    expect_items(2, 1, 2 * rank);
    MPI_Scatterv(out, counts, offsets, MPI_INT, in, counts[rank], MPI_INT, 1, WORLD);
    expect_items(counts[rank], 1, offsets[rank]);

    // The receive arguments count only at the root.
    MPI_Gather(out, 2, MPI_INT, rank == 0 ? in : NULL, 2, MPI_INT, 0, WORLD);
    if (rank == 0)
        expect_pairs(0);
    if (rank == 0) {
        MPI_Gatherv(out, counts[rank], MPI_INT, in, counts, offsets, MPI_INT, 0, WORLD);
        expect_ragged(0);
    } else {
        MPI_Gatherv(out, counts[rank], MPI_INT, NULL, NULL, NULL, MPI_DATATYPE_NULL, 0, WORLD);
    }
    finish("rooted");
}

static void all_to_all(void)
{
    MPI_Allgather(out, 2, MPI_INT, in, 2, MPI_INT, WORLD);
    expect_pairs(0);
    MPI_Allgatherv(out, counts[rank], MPI_INT, in, counts, offsets, MPI_INT, WORLD);
    expect_ragged(0);
    MPI_Alltoall(out, 2, MPI_INT, in, 2, MPI_INT, WORLD);
    expect_pairs(2 * rank);

    int send_counts[size], send_offsets[size], send_bytes[size], receive_bytes[size];
    MPI_Datatype types[size];
    for (int r = 0; r < size; r++) {
        send_counts[r] = counts[rank];
        send_offsets[r] = r;
        send_bytes[r] = r * (int)sizeof(int);
        receive_bytes[r] = offsets[r] * (int)sizeof(int);
        types[r] = MPI_INT;
    }
    MPI_Alltoallv(out, send_counts, send_offsets, MPI_INT, in, counts, offsets, MPI_INT, WORLD);
    expect_ragged(rank);
    MPI_Alltoallw(out, send_counts, send_bytes, types, in, counts, receive_bytes, types, WORLD);
    expect_ragged(rank);
    finish("all-to-all");
}

static void reductions(void)
{
    MPI_Reduce(out, rank == 2 ? in : NULL, 3, MPI_INT, MPI_SUM, 2, WORLD);
    if (rank == 2)
        expect_sums(3, size, 0);
    MPI_Allreduce(out, in, 3, MPI_INT, MPI_SUM, WORLD);
    expect_sums(3, size, 0);
    MPI_Reduce_scatter(out, in, counts, MPI_INT, MPI_SUM, WORLD);
    expect_sums(counts[rank], size, rank * (rank + 1) / 2);
    MPI_Reduce_scatter_block(out, in, 2, MPI_INT, MPI_SUM, WORLD);
    expect_sums(2, size, 2 * rank);
    MPI_Scan(out, in, 3, MPI_INT, MPI_SUM, WORLD);
    expect_sums(3, rank + 1, 0);
    MPI_Exscan(out, in, 3, MPI_INT, MPI_SUM, WORLD);
    if (rank > 0)
        expect_sums(3, rank, 0);
    finish("reductions");
}

static void in_place(void)
{
    memcpy(in, out, 3 * sizeof(int));
    MPI_Allreduce(MPI_IN_PLACE, in, 3, MPI_INT, MPI_SUM, WORLD);
    expect_sums(3, size, 0);
    memcpy(in + 2 * rank, out, 2 * sizeof(int));
    MPI_Allgather(MPI_IN_PLACE, 0, MPI_DATATYPE_NULL, in, 2, MPI_INT, WORLD);
    expect_pairs(0);
    memcpy(in, out, 2 * size * sizeof(int));
    MPI_Alltoall(MPI_IN_PLACE, 0, MPI_DATATYPE_NULL, in, 2, MPI_INT, WORLD);
    expect_pairs(2 * rank);
    MPI_Scatter(out, 2, MPI_INT, rank == 0 ? MPI_IN_PLACE : in, 2, MPI_INT, 0, WORLD);
    if (rank != 0)
        expect_items(2, 0, 2 * rank);
    finish("in-place");
}

// The ranks form a line, so the first and the last have MPI_PROC_NULL as a neighbour.
static void neighbours(void)
{
    MPI_Comm line;
    MPI_Cart_create(WORLD, 1, &size, (int[]){0}, 0, &line);
    MPI_Neighbor_allgather(out, 1, MPI_INT, in, 1, MPI_INT, line);
    MPI_Neighbor_alltoall(out, 1, MPI_INT, in + 2, 1, MPI_INT, line);
    MPI_Neighbor_allgatherv(out, 1, MPI_INT, in, (int[]){1, 1}, (int[]){5, 4}, MPI_INT, line);
    expect(in[0], rank > 0 ? item(rank - 1, 0) : -1);
    expect(in[1], rank < size - 1 ? item(rank + 1, 0) : -1);
    expect(in[2], rank > 0 ? item(rank - 1, 1) : -1);
    expect(in[3], rank < size - 1 ? item(rank + 1, 0) : -1);
    check(in[4] == in[1] && in[5] == in[0]);
    MPI_Comm_free(&line);
    finish("neighbours");
}

// Receives elements of the type, which is freed while the receive is pending.
// `layout` has an "x" for each integer that must be written, and a "." for the others.
static void receive_as(MPI_Datatype type, int elements, const char *layout)
{
    int n = 0, got;
    MPI_Request request;
    MPI_Status status;
    MPI_Type_commit(&type);
    MPI_Irecv(in, elements, type, MPI_ANY_SOURCE, 1, WORLD, &request);
    MPI_Type_free(&type);
    MPI_Wait(&request, &status);
    for (int i = 0; layout[i]; i++) {
        int wanted = layout[i] == 'x' ? item(1, n++) : -1;
        expect(in[i], wanted);
    }
    MPI_Get_count(&status, MPI_INT, &got);
    check(got == n);
    reset();
}

// Rank 1 sends four integers five times, and rank 0 scatters them in five ways.
static void datatypes(void)
{
    for (int i = 0; rank == 1 && i < 5; i++) {
        random_pause();
        MPI_Send(out, 4, MPI_INT, 0, 1, WORLD);
    }
    if (rank == 0) {
        MPI_Datatype type;
        MPI_Type_vector(2, 2, 3, MPI_INT, &type);
        receive_as(type, 1, "xx.xx.");
        MPI_Type_indexed(2, (int[]){1, 3}, (int[]){2, 5}, MPI_INT, &type);
        receive_as(type, 1, "..x..xxx.");
        MPI_Type_create_subarray(2, (int[]){3, 4}, (int[]){2, 2}, (int[]){1, 1}, MPI_ORDER_C, MPI_INT, &type);
        receive_as(type, 1, ".....xx..xx.");
        MPI_Type_create_resized(MPI_INT, 0, 3 * sizeof(int), &type);
        receive_as(type, 4, "x..x..x..x..");
        // The message is shorter than the type, and ends in the middle of a block.
        MPI_Type_vector(3, 3, 4, MPI_INT, &type);
        receive_as(type, 1, "xxx.x.......");
    }
    finish("datatypes");
}

// A type of absolute addresses, on the stack, in static storage and on the heap.
static void bottom(void)
{
    static double real;
    char letter = 0;
    MPI_Aint addresses[3];
    MPI_Datatype type;
    MPI_Get_address(&letter, &addresses[0]);
    MPI_Get_address(&real, &addresses[1]);
    MPI_Get_address(rank == 2 ? out : in, &addresses[2]);
    MPI_Type_create_struct(3, (int[]){1, 1, 2}, addresses, (MPI_Datatype[]){MPI_CHAR, MPI_DOUBLE, MPI_INT}, &type);
    MPI_Type_commit(&type);
    if (rank == 2) {
        letter = (char)('a' + seeds[2] % 26);
        real = seeds[2] / 2.0;
        MPI_Send(MPI_BOTTOM, 1, type, 0, 1, WORLD);
    } else if (rank == 0) {
        MPI_Recv(MPI_BOTTOM, 1, type, MPI_ANY_SOURCE, 1, WORLD, MPI_STATUS_IGNORE);
        expect(letter, 'a' + seeds[2] % 26);
        expect(real, seeds[2] / 2.0);
        expect_items(2, 2, 0);
    }
    MPI_Type_free(&type);
    finish("bottom");
}

// Packs into memory from MPI_Alloc_mem, and sends it buffered with the largest tag.
static void buffers(void)
{
    enum { BYTES = 64, ATTACHED = BYTES + MPI_BSEND_OVERHEAD };
    int *largest_tag, found, position = 0, detached_bytes;
    char *packed, *attached = malloc(ATTACHED), *detached;
    MPI_Comm_get_attr(WORLD, MPI_TAG_UB, &largest_tag, &found);
    check(found && *largest_tag >= 32767);
    MPI_Alloc_mem(BYTES, MPI_INFO_NULL, &packed);
    MPI_Buffer_attach(attached, ATTACHED);
    MPI_Pack(&rank, 1, MPI_INT, packed, BYTES, &position, WORLD);
    MPI_Pack(out, 3, MPI_INT, packed, BYTES, &position, WORLD);
    MPI_Bsend(packed, position, MPI_PACKED, (rank + 1) % size, *largest_tag, WORLD);

    int source;
    MPI_Status status;
    MPI_Recv(packed, BYTES, MPI_PACKED, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
    position = 0;
    MPI_Unpack(packed, BYTES, &position, &source, 1, MPI_INT, WORLD);
    MPI_Unpack(packed, BYTES, &position, in, 3, MPI_INT, WORLD);
    check(source == status.MPI_SOURCE && status.MPI_TAG == *largest_tag);
    expect_items(3, source, 0);

    MPI_Buffer_detach(&detached, &detached_bytes);
    check(detached == attached && detached_bytes == ATTACHED);
    free(attached);
    MPI_Free_mem(packed);
    finish("buffers");
}

static pthread_mutex_t operator_lock = PTHREAD_MUTEX_INITIALIZER;
static int operator_calls;

static void add(void *from, void *to, int *length, MPI_Datatype *type)
{
    check(*type == MPI_INT);
    pthread_mutex_lock(&operator_lock);
    operator_calls++;
    pthread_mutex_unlock(&operator_lock);
    for (int i = 0; i < *length; i++)
        ((int *)to)[i] += ((int *)from)[i];
}

static void user_operator(void)
{
    MPI_Op op;
    MPI_Op_create(add, 1, &op);
    MPI_Allreduce(out, in, 3, MPI_INT, op, WORLD);
    expect_sums(3, size, 0);
    MPI_Reduce_local(out, in, 1, MPI_INT, op);
    expect(in[0], item(rank, 0) - 1);
    MPI_Op_free(&op);
    pthread_mutex_lock(&operator_lock);
    note("calls=%d", operator_calls);
    pthread_mutex_unlock(&operator_lock);
    finish("operator");
}

static int errors;

static void on_error(MPI_Comm *comm, int *error, ...)
{
    (void)comm;
    int class;
    MPI_Error_class(*error, &class);
    check(class == MPI_ERR_TRUNCATE);
    errors++;
}

// Rank 0 gets a message that is too long, and then one that fits.
static void error_handler(void)
{
    int too_short;
    MPI_Errhandler handler;
    MPI_Comm_create_errhandler(on_error, &handler);
    MPI_Comm_set_errhandler(WORLD, handler);
    MPI_Errhandler_free(&handler);
    if (rank == 1) {
        MPI_Send(out, 2, MPI_INT, 0, 1, WORLD);
        MPI_Send(out, 2, MPI_INT, 0, 1, WORLD);
    } else if (rank == 0) {
        // After a handler has run, MPICH 5 returns MPI_SUCCESS, and the others return the error.
        note("failed=%d", MPI_Recv(&too_short, 1, MPI_INT, 1, 1, WORLD, MPI_STATUS_IGNORE) != MPI_SUCCESS);
        check(MPI_Recv(in, 2, MPI_INT, 1, 1, WORLD, MPI_STATUS_IGNORE) == MPI_SUCCESS);
        check(errors == 1);
        expect_items(2, 1, 0);
    }
    MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_ARE_FATAL);
    finish("error-handler");
}

static int copies, deletions;

// The attribute points into `out`. A copy points to the next item.
static int on_copy(MPI_Comm comm, int key, void *state, void *value, void *copy, int *keep)
{
    (void)comm, (void)key, (void)state;
    *(int **)copy = (int *)value + 1;
    *keep = 1;
    copies++;
    return MPI_SUCCESS;
}

// Makes a wildcard receive from within another MPI call.
static int on_delete(MPI_Comm comm, int key, void *value, void *state)
{
    (void)comm, (void)key, (void)state;
    MPI_Sendrecv(value, 1, MPI_INT, rank, 1, &in[deletions++], 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD,
                 MPI_STATUS_IGNORE);
    return MPI_SUCCESS;
}

static void attributes(void)
{
    int key, found, *value;
    MPI_Comm copy;
    MPI_Comm_create_keyval(on_copy, on_delete, &key, NULL);
    MPI_Comm_set_attr(MPI_COMM_SELF, key, out);
    MPI_Comm_dup(MPI_COMM_SELF, &copy);
    MPI_Comm_get_attr(copy, key, &value, &found);
    check(found && value == out + 1);

    MPI_Comm_delete_attr(MPI_COMM_SELF, key);
    MPI_Comm_free(&copy);
    MPI_Comm_free_keyval(&key);
    check(copies == 1 && deletions == 2);
    expect_items(2, rank, 0);
    finish("attributes");
}

static int on_query(void *state, MPI_Status *status)
{
    (void)state;
    status->MPI_SOURCE = rank;
    status->MPI_TAG = seeds[rank] % 30000;
    MPI_Status_set_cancelled(status, 0);
    return MPI_Status_set_elements(status, MPI_INT, 3);
}

static int on_free(void *freed)
{
    ++*(int *)freed;
    return MPI_SUCCESS;
}

static int on_cancel(void *state, int complete)
{
    (void)state, (void)complete;
    return MPI_SUCCESS;
}

static void generalized_request(void)
{
    int freed = 0, done, count;
    MPI_Request request;
    MPI_Status status;
    MPI_Grequest_start(on_query, on_free, on_cancel, &freed, &request);
    MPI_Test(&request, &done, &status);
    check(!done);
    MPI_Grequest_complete(request);
    MPI_Wait(&request, &status);
    MPI_Get_count(&status, MPI_INT, &count);
    check(freed == 1 && count == 3);
    expect(status.MPI_TAG, seeds[rank] % 30000);
    finish("generalized-request");
}

// Each rank writes its part of a file and reads the next rank's.
static void file_io(void)
{
    int next = (rank + 1) % size, mode = MPI_MODE_CREATE | MPI_MODE_RDWR | MPI_MODE_DELETE_ON_CLOSE;
    MPI_File file;
    check(MPI_File_open(WORLD, "collectives.data", mode, MPI_INFO_NULL, &file) == MPI_SUCCESS);
    MPI_File_write_at(file, rank * 3 * sizeof(int), out, 3, MPI_INT, MPI_STATUS_IGNORE);
    MPI_File_sync(file);
    MPI_Barrier(WORLD);
    MPI_File_sync(file);
    MPI_File_read_at(file, next * 3 * sizeof(int), in, 3, MPI_INT, MPI_STATUS_IGNORE);
    MPI_File_close(&file);
    expect_items(3, next, 0);
    finish("file");
}

#if MPI_VERSION >= 4
static void persistent(void)
{
    MPI_Request request;
    MPI_Allreduce_init(out, in, 2, MPI_INT, MPI_SUM, WORLD, MPI_INFO_NULL, &request);
    for (int round = 0; round < 3; round++) {
        out[0] = item(rank, round);
        out[1] = item(rank, round + 1);
        random_pause();
        MPI_Start(&request);
        poll_request(&request);
        expect_sums(2, size, round);
    }
    MPI_Request_free(&request);
    finish("persistent");
}
#endif

int main(int argc, char **argv)
{
    start(&argc, &argv, MPI_THREAD_SINGLE);
    room = size * (size + 3);
    in = calloc(room, sizeof(int));
    out = calloc(room, sizeof(int));
    seeds = calloc(size, sizeof(int));
    counts = calloc(size, sizeof(int));
    offsets = calloc(size, sizeof(int));
    for (int r = 0; r < size; r++) {
        counts[r] = r + 1;
        offsets[r] = r * (r + 3) / 2;
    }

    choose_seeds();
    nbx();
    non_blocking();
    rooted();
    all_to_all();
    reductions();
    in_place();
    neighbours();
    datatypes();
    bottom();
    buffers();
    user_operator();
    error_handler();
    attributes();
    generalized_request();
    if (argc < 2 || strcmp(argv[1], "no-file") != 0)
        file_io();
#if MPI_VERSION >= 4
    persistent();
#endif
    MPI_Finalize();
    return 0;
}
