// Producers pass messages to consumers through a bounded queue whose slots have sequence numbers (Vyukov's design).
// With -DRACY one message is changed after it has been sent.
#include "options.h"
#include <algorithm>
#include <atomic>
#include <thread>
#include <vector>

constexpr long SLOTS = 4096, WORDS = 32;
static struct Slot {
    std::atomic<long> turn;
    long message[WORDS];
} slots[SLOTS];
static std::atomic<long> sent, received, total;

// Takes the next number from `counter`, and waits until its slot is empty (0) or full (1).
static long claim(std::atomic<long> &counter, long state, long items) {
    for (;;) {
        long number = counter.load(std::memory_order_relaxed);
        if (number >= items) return -1;
        if (slots[number % SLOTS].turn.load(std::memory_order_acquire) != number + state) std::this_thread::yield();
        else if (counter.compare_exchange_weak(number, number + 1, std::memory_order_relaxed)) return number;
    }
}

static void produce(long items) {
    for (long number; (number = claim(sent, 0, items)) >= 0;) {
        Slot &slot = slots[number % SLOTS];
        for (long at = 0; at < WORDS; at++) slot.message[at] = number + at;
        slot.turn.store(number + 1, std::memory_order_release);
#ifdef RACY
        if (number == items - 1) *(volatile long *)slot.message = number;  // planted
#endif
    }
}

static void consume(long items) {
    long sum = 0;
    for (long number; (number = claim(received, 1, items)) >= 0;) {
        Slot &slot = slots[number % SLOTS];
        for (long word : slot.message) sum += word - number;
        slot.turn.store(number + SLOTS, std::memory_order_release);
    }
    total += sum;
}

int main(int count, char **words) {
    long items = option(count, words, "-n", 20000);
    for (long at = 0; at < SLOTS; at++) slots[at].turn = at;
    std::vector<std::thread> threads;
    for (long at = 0; at < std::max(2L, option(count, words, "-t", 4)); at++)
        threads.emplace_back(at % 2 ? consume : produce, items);
    for (auto &thread : threads) thread.join();
    return total != items * WORDS * (WORDS - 1) / 2;
}
