// Like node, this has a large code segment and, if built without unwind tables, many calls that those do not describe.
#include <pthread.h>

#define FOUR(code) code code code code

__asm__(".pushsection .text\n.skip 8 << 20, 0x90\n.popsection");

static pthread_mutex_t lock;

int main(void) {
    FOUR(FOUR(FOUR(pthread_mutex_lock(&lock); pthread_mutex_unlock(&lock);)))
    return 0;
}
