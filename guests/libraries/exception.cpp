// No race: the exception's reference count inside libstdc++ orders the read before the free.
#include <future>
#include <stdexcept>
#include <thread>
#include <unistd.h>
int main() {
    std::packaged_task<void()> job([] { throw std::runtime_error("no paper"); });
    auto answer = job.get_future();
    std::thread worker([job = std::move(job)]() mutable {
        job();
        usleep(200000);
        for (volatile int k = 0; k < 20000000; k = k + 1) {}
    });
    char first = 0;
    try {
        answer.get();
    } catch (const std::exception &error) {
        first = error.what()[0];
    }
    worker.join();
    return first != 'n';
}
