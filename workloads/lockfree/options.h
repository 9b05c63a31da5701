// The command line of the lock-free programs: -t THREADS -n ITEMS.
#include <cstdlib>
#include <cstring>

static long option(int count, char **words, const char *name, long otherwise) {
    for (int at = 1; at + 1 < count; at += 2)
        if (!std::strcmp(words[at], name)) return std::atol(words[at + 1]);
    return otherwise;
}
