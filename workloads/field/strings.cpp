// Work for an allocator: each thread builds maps of strings, and frees the map that another thread has left.
#include <cstdio>
#include <map>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

static std::mutex lock;
static std::map<int, std::string> left;
static size_t entries;

static void work()
{
    for (int round = 0; round < 100; round++) {
        std::map<int, std::string> map;
        for (int key = 0; key < 1000; key++)
            map[key * 7919 % 1009].assign(key * round % 500, 'x');
        std::lock_guard guard(lock);
        entries += map.size();
        left.swap(map);
    }
}

int main()
{
    std::vector<std::thread> threads;
    for (int index = 0; index < 4; index++)
        threads.emplace_back(work);
    for (auto &thread : threads)
        thread.join();
    std::printf("%zu\n", entries);
}
