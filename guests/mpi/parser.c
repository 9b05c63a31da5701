// Reads the numbers of the file `numbers` byte by byte, and prints their sum in pieces. Two writes before that must fail.
#include <assert.h>
#include <ctype.h>
#include <errno.h>
#include <mpi.h>
#include <stdio.h>
#include <sys/uio.h>
#include <unistd.h>

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    FILE *file = fopen("numbers", "r");
    long sum = 0, number;
    for (int byte; (byte = getc(file)) != EOF;)
        if (isdigit(byte) && ungetc(byte, file) == byte && fscanf(file, "%ld", &number) == 1)
            sum += number;
    assert(ungetc('x', file) == 'x' && !feof(file) && getc(file) == 'x');
    void *volatile unmapped = (void *)8;
    assert(write(1, unmapped, 4) < 0 && errno == EFAULT && writev(1, unmapped, 1) < 0 && errno == EFAULT);
    char text[32];
    struct iovec pieces[] = {{"sum ", 4}, {NULL, 0}, {text, sprintf(text, "%ld\n", sum)}};
    assert(writev(1, pieces, 3) > 0);
    return MPI_Finalize();
}
