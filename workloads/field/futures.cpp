// A pool of threads that runs packaged tasks, while the main thread waits for their futures.
// The argument is the number of tasks.
#include <condition_variable>
#include <cstdio>
#include <cstdlib>
#include <future>
#include <queue>
#include <thread>
#include <vector>

static std::mutex lock;
static std::condition_variable changed;
static std::queue<std::packaged_task<long()>> tasks;

static void submit(std::packaged_task<long()> task)
{
    std::lock_guard guard(lock);
    tasks.push(std::move(task));
    changed.notify_one();
}

// An empty task ends a worker.
static void work()
{
    for (;;) {
        std::unique_lock guard(lock);
        changed.wait(guard, [] { return !tasks.empty(); });
        auto task = std::move(tasks.front());
        tasks.pop();
        guard.unlock();
        if (!task.valid())
            return;
        task();
    }
}

static long divisors(long number)
{
    long count = 0;
    for (long divisor = 1; divisor <= number; divisor++)
        count += number % divisor == 0;
    return count;
}

int main(int argc, char **argv)
{
    const long count = argc > 1 ? std::atol(argv[1]) : 2000;
    std::vector<std::future<void>> workers;
    for (int index = 0; index < 3; index++)
        workers.push_back(std::async(std::launch::async, work));
    std::vector<std::future<long>> results;
    for (long index = 0; index < count; index++) {
        long number = 40000 + index % 2000;
        std::packaged_task<long()> task([number] { return divisors(number); });
        results.push_back(task.get_future());
        submit(std::move(task));
    }
    long sum = 0;
    for (auto &result : results)
        sum += result.get();
    for (size_t index = 0; index < workers.size(); index++)
        submit({});
    std::printf("%ld\n", sum);
}
