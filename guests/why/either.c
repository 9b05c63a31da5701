// One instruction reads a member of either of two types. The first letter of the argument says which.
#include <stdlib.h>

#define OPAQUE __attribute__((noipa))

struct left {
    int *first;
};

struct right {
    int *second;
};

OPAQUE void went_left(void) {}
OPAQUE void went_right(void) {}
OPAQUE void arrived(void) {}

OPAQUE void clear(struct left *left, struct right *right)
{
    left->first = NULL;
    right->second = NULL;
}

OPAQUE int get(char side, struct left *left, struct right *right)
{
    void *chosen;
    if (side == 'l') {
        went_left();
        chosen = left;
    } else {
        went_right();
        chosen = right;
    }
    arrived();
    return **(int **)chosen;
}

int main(int argc, char **argv)
{
    struct left *left = malloc(sizeof *left);
    struct right *right = malloc(sizeof *right);
    clear(left, right);
    return get(argv[1][0], left, right);
}
