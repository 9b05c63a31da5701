// Producers and consumers pass strings through moodycamel's lock-free queue.
// The argument is the number of strings for each producer.
#include <atomic>
#include <concurrentqueue/concurrentqueue.h>
#include <cstdio>
#include <cstdlib>
#include <string>
#include <thread>
#include <vector>

int main(int argc, char **argv) {
    const int items = argc > 1 ? std::atoi(argv[1]) : 100000;
    moodycamel::ConcurrentQueue<std::string> queue;
    std::atomic<size_t> total{0};
    std::vector<std::thread> threads;
    for (int pair = 0; pair < 2; pair++) {
        threads.emplace_back([&] {
            for (int item = 0; item < items; item++) queue.enqueue(std::string(item % 50, 'x'));
        });
        threads.emplace_back([&] {
            std::string text;
            for (int item = 0; item < items; item++) {
                while (!queue.try_dequeue(text)) std::this_thread::yield();
                total.fetch_add(text.size(), std::memory_order_relaxed);
            }
        });
    }
    for (auto &thread : threads) thread.join();
    std::printf("%zu\n", total.load());
}
