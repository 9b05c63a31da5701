// A library whose constructor and destructor each wait for a thread of as_glibc.c.
#include <semaphore.h>

extern sem_t asked, answered;

__attribute__((constructor, destructor)) static void ask(void)
{
    sem_post(&asked);
    sem_wait(&answered);
}
