// Threads free each other's strings. With an argument, one of them also reads a block that the main thread frees.
#include <deque>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

int main(int count, char **) {
    std::mutex lock;
    std::deque<std::string> queue;
    std::vector<std::thread> threads;
    for (int number = 0; number < 4; number++)
        threads.emplace_back([&] {
            for (int round = 0; round < 3000; round++) {
                std::string fresh(20 + round * 37 % 3000, 'a'), oldest;
                std::lock_guard<std::mutex> held(lock);
                queue.push_back(std::move(fresh));
                if (queue.size() > 500) oldest = std::move(queue.front()), queue.pop_front();
            }
        });
    for (auto &thread : threads) thread.join();
    if (count > 1) {
        volatile long *block = new long[100]();
        std::thread reader([block] { (void)block[50]; });  // planted
        delete[] block;
        reader.join();
    }
}
