// At -O2, gcc locates `number` in a stack slot before it has filled that slot.
#include <stdlib.h>

struct item {
    double value;
    int whole;
};

void *(*allocate)(size_t) = malloc;
struct item *kept;

static inline struct item *make(double number)
{
    struct item *item = allocate(sizeof *item);
    if (item) {
        item->value = number;
        item->whole = number >= 1e9 ? 0 : number;
    }
    return item;
}

__attribute__((noipa)) void add(double number) { kept = make(number); }

int main(void)
{
    add(1920);
    add(1080);
}
