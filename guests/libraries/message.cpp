// Two threads read and destroy their own copies of one exception, which share its message. The program has no locked
// instruction of its own. With `racy`, the threads also race on a variable. With `cold`, the last owner has one more event
// in the allocator, so a replay at the sync level diverges if another thread is last.
#include <cstdlib>
#include <cstring>
#include <pthread.h>
#include <stdexcept>
#include <unistd.h>

static bool is_racy, is_cold;
static volatile long letters;

static void *run(void *argument) {
    auto *error = static_cast<std::runtime_error *>(argument);
    for (int round = 0; round < 4 && !is_cold; round++) {
        void *volatile block = malloc(1);
        free(block);
    }
    usleep(20000);
    volatile char first = error->what()[0];
    delete error;
    if (is_racy) letters = first; // planted
    return nullptr;
}

int main(int argc, char **argv) {
    is_racy = argc > 1 && !strcmp(argv[1], "racy");
    is_cold = argc > 1 && !strcmp(argv[1], "cold");
    auto *error = new std::runtime_error("no paper");
    std::runtime_error *copies[] = {error, new std::runtime_error(*error)};
    pthread_t threads[2];
    for (int index = 0; index < 2; index++) pthread_create(&threads[index], nullptr, run, copies[index]);
    for (pthread_t thread : threads) pthread_join(thread, nullptr);
}
