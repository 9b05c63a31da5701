// Programs with a data race, and their correct twins: `twins NAME racy` and `twins NAME locked`. Those in `correct`
// have no twin.
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <deque>
#include <functional>
#include <future>
#include <map>
#include <memory>
#include <mutex>
#include <shared_mutex>
#include <string>
#include <thread>
#include <unordered_map>
#include <vector>

struct Shared {
    std::mutex lock;
    long balance = 100;
    std::vector<int> log;
    std::map<int, int> tree;
    std::unordered_map<int, int> table;
    std::string text;
    std::deque<int> queue;
    std::shared_ptr<int> current;
    std::unique_ptr<int> lazy;
    std::atomic<bool> ready{false};
    std::atomic<int> count{0};
    std::once_flag once;
    std::shared_mutex readers;
    std::condition_variable changed;
};

using Steps = std::map<std::string, std::function<void(Shared &, int)>>;

static const Steps twins = {
    {"interest", [](Shared &s, int) { s.balance = s.balance * 21 / 20; }},
    {"vector", [](Shared &s, int id) { s.log.push_back(id); }},
    {"map", [](Shared &s, int id) { s.tree[id] = id; }},
    {"table", [](Shared &s, int id) { s.table[id] = id; }},
    {"string", [](Shared &s, int id) { s.text += std::to_string(id); }},
    {"deque", [](Shared &s, int id) { s.queue.push_back(id); }},
    {"pointer", [](Shared &s, int id) { s.current = std::make_shared<int>(id); }},
    {"lazy", [](Shared &s, int id) { if (!s.lazy) s.lazy = std::make_unique<int>(id); }},
};

static const Steps correct = {
    {"count", [](Shared &s, int id) { s.count += id + s.count.load(); }},
    {"flag", [](Shared &s, int id) { if (id == 1) s.balance = 1, s.ready = true; else if (s.ready) s.balance++; }},
    {"once", [](Shared &s, int id) { std::call_once(s.once, [&] { s.balance = id; }), s.count += s.balance; }},
    {"static", [](Shared &s, int id) { static std::string name(40, char(id)); s.count += name[3]; }},
    {"future", [](Shared &s, int id) { s.count += std::async([id] { return std::vector<int>(9, id); }).get()[2]; }},
    {"weak", [](Shared &s, int) { s.count += *std::weak_ptr<int>(s.current).lock(); }},
    {"readers", [](Shared &s, int id) {
         if (id == 1) std::unique_lock(s.readers), s.balance++;
         else std::shared_lock(s.readers), s.count += s.balance;
     }},
    {"condition", [](Shared &s, int id) {
         std::unique_lock held(s.lock);
         if (id == 1) s.changed.wait(held, [&] { return !s.log.empty(); });
         s.log.push_back(id);
         s.changed.notify_all();
     }},
    // Both are plain moves, as they would be in a race.
    {"release", [](Shared &s, int id) {
         if (id == 1) s.balance = 1, s.ready.store(true, std::memory_order_release);
         else if (s.ready.load(std::memory_order_acquire)) s.balance++;
     }},
};

int main(int argc, char **argv) {
    const auto &step = (argc == 3 ? twins : correct).at(argv[1]);
    bool is_locked = argc == 3 && argv[2] == std::string("locked");
    auto shared = std::make_shared<Shared>();
    shared->current = std::make_shared<int>(0);
    auto run = [shared, is_locked, &step](int id) {
        std::this_thread::sleep_for(std::chrono::milliseconds(30 * id));
        std::unique_lock held(shared->lock, std::defer_lock);
        if (is_locked) held.lock();
        step(*shared, id);
    };
    std::thread first(run, 1), second(run, 2);
    first.join();
    second.join();
}
