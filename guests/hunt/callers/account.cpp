// The getter and the setter each take the lock, so there is no data race. Their caller still loses an update.
#include <mutex>
#include <thread>

class Account {
    std::mutex mutex;
    int balance = 0;

  public:
    int get() {
        std::lock_guard<std::mutex> guard(mutex);
        return balance;
    }

    void set(int value) {
        std::lock_guard<std::mutex> guard(mutex);
        balance = value;
    }
};

static void deposit(Account &account) {
    int old = account.get(); // guilty
    account.set(old + 1);    // guilty
}

int main() {
    Account account;
    std::thread first([&] { deposit(account); });
    std::thread second([&] { deposit(account); });
    first.join();
    second.join();
    return account.get() != 2;
}
