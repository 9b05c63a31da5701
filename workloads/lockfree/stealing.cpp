// Quicksort on work-stealing deques (Chase and Lev 2005). A task is a range of the array.
#include "options.h"
#include <algorithm>
#include <atomic>
#include <thread>
#include <vector>

constexpr long CAPACITY = 1024, GRAIN = 256;
struct alignas(8) Task { unsigned from, to; };

struct alignas(64) Deque {
    std::atomic<long> top{0}, bottom{0};
    std::atomic<Task> tasks[CAPACITY];

    void push(Task task) {
        long end = bottom.load(std::memory_order_relaxed);
        tasks[end % CAPACITY].store(task, std::memory_order_relaxed);
        bottom.store(end + 1, std::memory_order_release);
    }
    bool pop(Task &task) {
        long last = --bottom, first = top;
        if (first <= last) task = tasks[last % CAPACITY].load(std::memory_order_relaxed);
        if (first < last) return true;
        bool has_won = first == last && top.compare_exchange_strong(first, first + 1);
        bottom = last + 1;
        return has_won;
    }
    bool steal(Task &task) {
        long first = top;
        if (first >= bottom) return false;
        task = tasks[first % CAPACITY].load(std::memory_order_relaxed);
        return top.compare_exchange_strong(first, first + 1);
    }
};

static std::vector<unsigned> numbers;
static std::atomic<long> unsorted;

static void run(Task task, Deque &own) {
    unsigned *all = numbers.data();
    while (task.to - task.from > GRAIN) {
        unsigned middle = (task.from + task.to) / 2;
        std::nth_element(all + task.from, all + middle, all + task.to);
        own.push({middle, task.to});
        task.to = middle;
    }
    std::sort(all + task.from, all + task.to);
    unsorted.fetch_sub(task.to - task.from, std::memory_order_relaxed);
}

int main(int count, char **words) {
    numbers.resize(unsorted = option(count, words, "-n", 200000));
    for (size_t at = 0; at < numbers.size(); at++) numbers[at] = at * 2654435761u;
    std::vector<Deque> deques(option(count, words, "-t", 4));
    deques[0].push({0, unsigned(numbers.size())});
    std::vector<std::thread> threads;
    for (Deque &own : deques)
        threads.emplace_back([&] {
            Task task;
            for (size_t victim = 0; unsorted.load(std::memory_order_relaxed) > 0; victim++)
                if (own.pop(task) || deques[victim % deques.size()].steal(task)) run(task, own);
                else std::this_thread::yield();
        });
    for (auto &thread : threads) thread.join();
    return !std::is_sorted(numbers.begin(), numbers.end());
}
