// A job that can be made to depart from its recording. Rank 1 reads a word from
// the file named by the argument, which a test changes before the replay:
//
//   same    the base behaviour
//   data    rank 1's first message has another payload
//   tag     rank 1's first message has another tag
//   call    rank 1 calls MPI_Probe where it called MPI_Recv
//   late    rank 1's last message has another payload
//   fewer   rank 1 leaves out its last message, so rank 0 waits for ever
//
// Between the two messages every rank sends itself 2000, whatever the word.
// Rank 0 prints the two without checking them: noticing is the replay's task.
// The line "order" varies, and the line "messages" depends only on the word.
#include "common.h"

static char word[16];

static int is(const char *name)
{
    return strcmp(word, name) == 0;
}

static void receive_and_note(void)
{
    int value;
    MPI_Status status;
    MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
    note("%d.%d=%d", status.MPI_SOURCE, status.MPI_TAG, value);
}

static void self_messages(void)
{
    for (int i = 0; i < 2000; i++) {
        int copy;
        MPI_Sendrecv(&i, 1, MPI_INT, 0, 1, &copy, 1, MPI_INT, 0, 1, MPI_COMM_SELF, MPI_STATUS_IGNORE);
        check(copy == i);
    }
}

int main(int argc, char **argv)
{
    start(&argc, &argv, MPI_THREAD_SINGLE);
    check(argc == 2);
    if (rank == 1) {
        FILE *file = fopen(argv[1], "r");
        check(file && fscanf(file, "%15s", word) == 1);
        fclose(file);
        check(is("same") || is("data") || is("tag") || is("call") || is("late") || is("fewer"));
    }
    wildcard_phase("order");

    int value = 100;
    if (rank == 0) {
        MPI_Send(&value, 1, MPI_INT, 1, 1, WORLD);
        receive_and_note();
        self_messages();
        receive_and_note();
    } else if (rank == 1) {
        if (is("call"))
            MPI_Probe(MPI_ANY_SOURCE, 1, WORLD, MPI_STATUS_IGNORE);
        MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, 1, WORLD, MPI_STATUS_IGNORE);
        int first = value + (is("data") ? 11 : 1), last = value + (is("late") ? 22 : 2);
        MPI_Send(&first, 1, MPI_INT, 0, is("tag") ? 5 : 2, WORLD);
        self_messages();
        if (!is("fewer"))
            MPI_Send(&last, 1, MPI_INT, 0, 3, WORLD);
    } else {
        self_messages();
    }
    report("messages");
    MPI_Finalize();
    return 0;
}
