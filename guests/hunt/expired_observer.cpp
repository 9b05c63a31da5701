// A download reports its progress to an observer that it knows by a weak_ptr. The main thread closes the observer.
//
// Bug (atomicity, depth 2): the download tests expired() and then uses the result of lock() unchecked. If the last
// owner lets go in between, lock() returns null. `fixed` tests the result of lock().
#include <atomic>
#include <cstring>
#include <memory>
#include <thread>

namespace {

struct Observer {
    std::atomic<int> chunks{0};
};

bool fixed;
unsigned sums[2];

void checksum(unsigned &sum, int bytes)
{
    for (int at = 0; at < bytes; at++)
        sum = (sum ^ at) * 16777619u;
}

void report(const std::weak_ptr<Observer> &observer)
{
    if (fixed) {
        if (auto alive = observer.lock())
            alive->chunks++;
    } else if (!observer.expired()) {
        observer.lock()->chunks++;
    }
}

void download(std::weak_ptr<Observer> observer)
{
    for (int chunk = 0; chunk < 3; chunk++) {
        checksum(sums[0], 10000);
        report(observer);
    }
}

} // namespace

int main(int argc, char **argv)
{
    fixed = argc > 1 && std::strcmp(argv[1], "fixed") == 0;
    auto observer = std::make_shared<Observer>();
    std::thread thread(download, std::weak_ptr<Observer>(observer));
    checksum(sums[1], 1500000);
    observer.reset();
    thread.join();
    return sums[0] == sums[1];
}
