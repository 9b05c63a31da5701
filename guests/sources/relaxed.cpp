// A race on `guest`, which is handed over through a relaxed flag.
#include <atomic>
#include <thread>

std::atomic<bool> ready;
int guest;

int main() {
    std::thread other([] {
        guest = 1;
        ready.store(true, std::memory_order_relaxed);
    });
    while (!ready.load(std::memory_order_relaxed)) std::this_thread::yield();
    guest = 2;
    other.join();
}
