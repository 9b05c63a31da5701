// Two tasks of oneTBB run at the same time. With an argument, they update one counter without a lock.
#include <atomic>
#include <tbb/global_control.h>
#include <tbb/parallel_invoke.h>
#include <tbb/parallel_sort.h>
#include <tbb/task_arena.h>
#include <thread>
#include <vector>

static long counters[2];
static std::atomic<int> started;

static void count_in(int which) {
    counters[which]++;  // planted
    started++;
    while (started < 2) std::this_thread::yield();
}

int main(int count, char **) {
    tbb::global_control threads(tbb::global_control::max_allowed_parallelism, 2);
    std::vector<unsigned> numbers(100000);
    for (size_t at = 0; at < numbers.size(); at++) numbers[at] = at * 2654435761u;
    tbb::task_arena(2).execute([&] {
        tbb::parallel_sort(numbers);
        tbb::parallel_invoke([] { count_in(0); }, [&] { count_in(count == 1); });
    });
    return counters[0] == 0;
}
