// What the MPI test programs share: random pauses, checked payloads, and a
// transcript of everything non-deterministic that a rank has seen.
//
// A program is a series of phases. Each ends with report(), in which rank 0
// prints the transcripts of all ranks as one line: "label: [0] ... [2] ...".
#ifndef COMMON_H
#define COMMON_H

#include <mpi.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <x86intrin.h>

// MPICH defines MPI_STATUSES_IGNORE as address 1, which GCC takes for an empty array.
#if defined(__GNUC__) && !defined(__clang__)
#pragma GCC diagnostic ignored "-Wstringop-overflow"
#endif

#define WORLD MPI_COMM_WORLD

// The number of messages that each sender sends in a phase.
enum { BURST = 12 };

static int rank, size;
static char transcript[1 << 16];
static int transcript_length;

#define check(condition) ((condition) ? (void)0 : check_failed(#condition, __FILE__, __LINE__))

static inline void check_failed(const char *condition, const char *file, int line)
{
    fprintf(stderr, "%s:%d: rank %d: check failed: %s\n", file, line, rank, condition);
    MPI_Abort(WORLD, 99);
    abort();
}

// Initialises MPI with at least that level of thread support.
static inline void start(int *argc, char ***argv, int level)
{
    int provided = MPI_THREAD_SINGLE;
    if (level == MPI_THREAD_SINGLE)
        MPI_Init(argc, argv);
    else
        MPI_Init_thread(argc, argv, level, &provided);
    MPI_Comm_rank(WORLD, &rank);
    MPI_Comm_size(WORLD, &size);
    check(provided >= level);
    check(size >= 3);
}

// Sleeps for up to 2 ms, more often briefly. relive does not record the
// time-stamp counter, so a replay sleeps for other times than the recording
// did. Nothing but the length of the sleep may depend on it.
static inline void random_pause(void)
{
    unsigned long long random = (__rdtsc() * 0x9e3779b97f4a7c15ull >> 32) % 2000;
    usleep((useconds_t)(random * random / 2000));
}

// Counts a failed test or probe, and leaves the core to the other ranks for a moment.
static inline void poll_failed(int *failures)
{
    ++*failures;
    usleep(20);
}

// Appends a word to this rank's transcript. Not thread-safe.
__attribute__((format(printf, 1, 2))) static inline void note(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    transcript[transcript_length++] = ' ';
    int room = (int)sizeof transcript - transcript_length;
    int length = vsnprintf(transcript + transcript_length, room, format, arguments);
    va_end(arguments);
    check(length < room);
    transcript_length += length;
}

// Ends a phase. No rank returns before all have called it, so a wildcard
// receive never matches a message of the next phase.
static inline void report(const char *label)
{
    int lengths[size], offsets[size], total = 0;
    MPI_Allgather(&transcript_length, 1, MPI_INT, lengths, 1, MPI_INT, WORLD);
    for (int r = 0; r < size; r++) {
        offsets[r] = total;
        total += lengths[r];
    }
    char *all = malloc(total + 1);
    MPI_Gatherv(transcript, transcript_length, MPI_CHAR, all, lengths, offsets, MPI_CHAR, 0, WORLD);
    if (rank == 0) {
        printf("%s:", label);
        for (int r = 0; r < size; r++)
            if (lengths[r] > 0)
                printf(" [%d]%.*s", r, lengths[r], all + offsets[r]);
        printf("\n");
        fflush(stdout);
    }
    free(all);
    transcript_length = 0;
}

// A payload names its sender, its tag and its place in the burst.
static inline int payload(int source, int tag, int index)
{
    return (source * 10000 + tag) * 100 + index;
}

static inline int source_of(int value) { return value / 1000000; }
static inline int tag_of(int value) { return value / 100 % 10000; }
static inline int index_of(int value) { return value % 100; }

// The number of messages that a rank gets when all others send it a burst.
static inline int incoming(void)
{
    return BURST * (size - 1);
}

// Sends BURST payloads with random pauses. Their tags cycle through 1 to `tags`.
static inline void send_burst(int destination, int tags, MPI_Comm comm)
{
    int self;
    MPI_Comm_rank(comm, &self);
    for (int i = 0; i < BURST; i++) {
        int tag = 1 + i % tags, value = payload(self, tag, i);
        random_pause();
        MPI_Send(&value, 1, MPI_INT, destination, tag, comm);
    }
}

// Checks a payload against its status, and notes "source.tag".
static inline void note_message(int value, const MPI_Status *status)
{
    check(source_of(value) == status->MPI_SOURCE);
    check(tag_of(value) == status->MPI_TAG);
    note("%d.%d", status->MPI_SOURCE, status->MPI_TAG);
}

// Receives a burst from each other rank in the order of arrival. Returns a hash of that order.
static inline unsigned receive_bursts(int tag, MPI_Comm comm)
{
    unsigned hash = 0;
    for (int i = 0; i < incoming(); i++) {
        int value, count;
        MPI_Status status;
        MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, tag, comm, &status);
        MPI_Get_count(&status, MPI_INT, &count);
        check(count == 1);
        note_message(value, &status);
        hash = hash * 31 + (unsigned)status.MPI_SOURCE;
    }
    return hash;
}

// A whole phase: the others send bursts to rank 0, which receives with both wildcards.
static inline void wildcard_phase(const char *label)
{
    if (rank == 0)
        receive_bursts(MPI_ANY_TAG, WORLD);
    else
        send_burst(0, 3, WORLD);
    report(label);
}

#endif
