// Two threads update a plain member without a lock. With an argument, built-in atomic functions on another plain member
// order them.
#include <chrono>
#include <cstdio>
#include <memory>
#include <thread>

struct Account {
    long balance = 100;
    int turn = 1;
};

int main(int argc, char **) {
    auto account = std::make_shared<Account>();
    auto add_interest = [account, takes_turns = argc > 1](int id) {
        std::this_thread::sleep_for(std::chrono::milliseconds(30 * id));
        while (takes_turns && __atomic_load_n(&account->turn, __ATOMIC_ACQUIRE) != id) std::this_thread::yield();
        account->balance = account->balance * 21 / 20;
        if (takes_turns) __atomic_store_n(&account->turn, id + 1, __ATOMIC_RELEASE);
    };
    std::thread first(add_interest, 1), second(add_interest, 2);
    first.join();
    second.join();
    std::printf("%ld\n", account->balance);
}
