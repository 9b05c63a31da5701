// A correct thread pool. With -DFUTURES its results come back through futures; without, it has only threads, a mutex and
// a condition variable.
#include <condition_variable>
#include <cstdio>
#include <functional>
#include <future>
#include <map>
#include <queue>
#include <thread>
#include <vector>

static std::mutex lock;
static std::condition_variable changed;
static std::queue<std::function<void()>> tasks;
static bool is_over;

static void work() {
    for (;;) {
        std::unique_lock held(lock);
        changed.wait(held, [] { return is_over || !tasks.empty(); });
        if (tasks.empty()) return;
        auto task = std::move(tasks.front());
        tasks.pop();
        held.unlock();
        task();
    }
}

static void submit(std::function<void()> task) {
    std::lock_guard held(lock);
    tasks.push(std::move(task));
    changed.notify_one();
}

static long count_keys() {
    std::map<int, int> table;
    for (int key = 0; key < 100; key++) table[key * 7 % 101] = key;
    return table.size();
}

int main() {
    std::vector<std::thread> threads;
    for (int i = 0; i < 4; i++) threads.emplace_back(work);
    long sum = 0;
#ifdef FUTURES
    std::vector<std::future<long>> results;
    for (int i = 0; i < 100; i++) {
        auto task = std::make_shared<std::packaged_task<long()>>(count_keys);
        results.push_back(task->get_future());
        submit([task] { (*task)(); });
    }
    for (auto &result : results) sum += result.get();
#else
    for (int i = 0; i < 100; i++) {
        submit([&sum] {
            long keys = count_keys();
            std::lock_guard held(lock);
            sum += keys;
        });
    }
#endif
    {
        std::lock_guard held(lock);
        is_over = true;
    }
    changed.notify_all();
    for (auto &thread : threads) thread.join();
    printf("%ld\n", sum);
}
