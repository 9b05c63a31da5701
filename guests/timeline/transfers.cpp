// A deadlock of std::mutex, whose calls of pthread_mutex_lock are several frames away from the program's own lines.
#include <condition_variable>
#include <mutex>
#include <thread>
#include <unistd.h>

struct Account { long balance = 0; std::mutex mutex; };

static Account accounts[2];

static void transfer(Account &from, Account &to, int &arrived, std::mutex &gate, std::condition_variable &both) {
    std::lock_guard<std::mutex> first(from.mutex);  // first guard
    {
        std::unique_lock<std::mutex> lock(gate);
        arrived++;
        both.notify_all();
        both.wait(lock, [&] { return arrived == 2; });
    }
    std::lock_guard<std::mutex> second(to.mutex);  // second guard
    from.balance--, to.balance++;
}

int main() {
    int arrived = 0;
    std::mutex gate;
    std::condition_variable both;
    std::thread one([&] { transfer(accounts[0], accounts[1], arrived, gate, both); });
    std::thread other([&] { transfer(accounts[1], accounts[0], arrived, gate, both); });
    write(1, ".", 1);
    one.join();  // joins
    other.join();
}
