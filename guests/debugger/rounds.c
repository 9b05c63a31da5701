// Loops of many rounds, a long double and a real-time signal. `cargo xtask bench --debugger` runs it too.
#include <signal.h>

long total;

void add(long id) { total += id; }
long double half(long double value) { return value / 2; }
void finished(void) {}

int main(void)
{
    for (long id = 0; id < 200000; id++)
        add(id);
    total = 0;
    for (long round = 0; round < 100000; round++) total += 2;
    finished();
    half(5);
    raise(SIGRTMIN + 2);
}
