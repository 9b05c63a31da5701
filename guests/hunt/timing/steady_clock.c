// A correct program. It fails only if the wall clock gains seconds between a few readings, which no short stall explains.
#include <time.h>

int main(void)
{
    struct timespec first, last;
    clock_gettime(CLOCK_REALTIME, &first);
    for (int reading = 0; reading < 20; reading++)
        clock_gettime(CLOCK_REALTIME, &last);
    return last.tv_sec - first.tv_sec > 10;
}
