// One thread fills an array and hands it to another through an atomic flag, which sorts it.
#include "options.h"
#include <algorithm>
#include <atomic>
#include <thread>
#include <vector>

int main(int count, char **words) {
    std::vector<unsigned> numbers(option(count, words, "-n", 400000));
    std::atomic<bool> ready{false};
    std::thread sorter([&] {
        while (!ready.load(std::memory_order_acquire)) std::this_thread::yield();
        std::sort(numbers.begin(), numbers.end());
    });
    for (size_t at = 0; at < numbers.size(); at++) numbers[at] = at * 2654435761u;
    if (option(count, words, "--store", 0)) ready.store(true, std::memory_order_release);
    else ready.exchange(true);
    sorter.join();
    return !std::is_sorted(numbers.begin(), numbers.end());
}
