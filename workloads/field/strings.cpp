// Work for an allocator: each thread builds maps of strings, and frees the map that another thread has left.
// The argument is the number of maps for each thread.
#include <cstdio>
#include <cstdlib>
#include <map>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

static std::mutex lock;
static std::map<int, std::string> left;
static size_t entries;

static void work(int rounds)
{
    for (int round = 0; round < rounds; round++) {
        std::map<int, std::string> map;
        for (int key = 0; key < 1000; key++)
            map[key * 7919 % 1009].assign(key * round % 500, 'x');
        std::lock_guard guard(lock);
        entries += map.size();
        left.swap(map);
    }
}

int main(int argc, char **argv)
{
    const int rounds = argc > 1 ? std::atoi(argv[1]) : 100;
    std::vector<std::thread> threads;
    for (int index = 0; index < 4; index++)
        threads.emplace_back(work, rounds);
    for (auto &thread : threads)
        thread.join();
    std::printf("%zu\n", entries);
}
