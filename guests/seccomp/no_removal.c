// Forbids the removal of files, and then tries to remove keep.txt or executes its arguments.
#include "filters.h"

int main(int count, char **words) {
    fail_call(SYS_unlink, EPERM);
    fail_call(SYS_unlinkat, EPERM);
    if (count > 1) return execvp(words[1], words + 1), 5;
    return unlink("keep.txt") == 0;
}
