// Two threads read and destroy their own copies of one exception, which share its message. The program has no locked
// instruction of its own. With an argument, the threads also race on a variable.
#include <pthread.h>
#include <stdexcept>
#include <unistd.h>

static bool is_racy;
static volatile long letters;

static void *run(void *argument) {
    auto *error = static_cast<std::runtime_error *>(argument);
    usleep(20000);
    volatile char first = error->what()[0];
    delete error;
    if (is_racy) letters = first; // planted
    return nullptr;
}

int main(int argc, char **) {
    is_racy = argc > 1;
    auto *error = new std::runtime_error("no paper");
    std::runtime_error *copies[] = {error, new std::runtime_error(*error)};
    pthread_t threads[2];
    for (int index = 0; index < 2; index++) pthread_create(&threads[index], nullptr, run, copies[index]);
    for (pthread_t thread : threads) pthread_join(thread, nullptr);
}
