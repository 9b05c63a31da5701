// Threads meet through the atomic waits, latches, semaphores, futures and shared pointers of C++20, and note who came first.
#include <atomic>
#include <barrier>
#include <cstdio>
#include <future>
#include <latch>
#include <memory>
#include <semaphore>
#include <sstream>
#include <stdexcept>
#include <thread>
#include <vector>

static std::atomic<unsigned long> transcript;

static void note(unsigned long what) {
    unsigned long old = transcript.load(std::memory_order_relaxed);
    while (!transcript.compare_exchange_weak(old, old * 31 + what)) {}
}

static int first_caller(int number) {
    static const int first = number;
    return first;
}

int main() {
    constexpr int threads = 3, rounds = 50;
    std::latch ready(threads);
    std::barrier round_end(threads, []() noexcept { note(9); });
    std::counting_semaphore<threads> places(threads - 1);
    std::atomic<int> turn = 0;
    std::atomic<double> sum = 0;
    std::atomic<std::shared_ptr<int>> newest = std::make_shared<int>(0);
    auto work = [&](int number) -> std::string {
        ready.arrive_and_wait();
        note(first_caller(number));
        for (int round = 0; round < rounds; round++) {
            places.acquire();
            sum += 1.0 / (number + round + 1);
            std::weak_ptr<int> previous = newest.exchange(std::make_shared<int>(number));
            if (auto alive = previous.lock()) note(*alive + alive.use_count());
            note(*newest.load());
            places.release();
            for (int now; (now = turn.load()) % threads != number;) turn.wait(now);
            turn++;
            turn.notify_all();
            round_end.arrive_and_wait();
        }
        std::ostringstream text;
        text << std::hexfloat << sum.load();
        if (number == 0) throw std::runtime_error(text.str());
        return text.str();
    };
    std::vector<std::future<std::string>> results;
    for (int number = 0; number < threads; number++) results.push_back(std::async(std::launch::async, work, number));
    for (auto &result : results) {
        try {
            while (result.wait_for(std::chrono::microseconds(200)) != std::future_status::ready) note(8);
            std::puts(result.get().c_str());
        } catch (const std::runtime_error &error) {
            std::puts(error.what());
        }
    }
    std::printf("%lx\n", transcript.load());
}
