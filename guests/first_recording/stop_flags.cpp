// A thread makes calls until an atomic flag stops it. No instruction shows that the flag is atomic.

#include <atomic>
#include <cstdio>
#include <memory>
#include <thread>
#include <unistd.h>

int main()
{
    auto stopped = std::make_unique<std::atomic<bool>>(false);
    long calls = 0;
    std::thread worker([&] {
        while (!stopped->load(std::memory_order_acquire))
            calls += access("/", R_OK) == 0;
    });
    usleep(2000);
    stopped->store(true, std::memory_order_release);
    worker.join();
    std::printf("%ld calls\n", calls);
}
