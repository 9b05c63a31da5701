// Four threads write to one RocksDB database and read from it. With an argument, they also race on a counter.
#include <atomic>
#include <memory>
#include <rocksdb/db.h>
#include <string>
#include <thread>
#include <unistd.h>
#include <vector>

static long finished;

int main(int argc, char **) {
    rocksdb::Options options;
    options.create_if_missing = true;
    rocksdb::DB *opened;
    if (!rocksdb::DB::Open(options, "database", &opened).ok()) return 1;
    std::unique_ptr<rocksdb::DB> database(opened);
    std::atomic<int> failures{0};
    std::vector<std::thread> threads;
    for (int id = 0; id < 4; id++)
        threads.emplace_back([&, id] {
            for (int round = 0; round < 100; round++) {
                std::string key = std::to_string(round * 4 + id), value;
                failures += !database->Put({}, key, key + key).ok();
                failures += !database->Get({}, key, &value).ok() || value != key + key;
            }
            if (argc > 1) finished++; // planted
            usleep(50000);
        });
    for (auto &thread : threads) thread.join();
    return failures + !database->Flush({}).ok() + (finished > 4);
}
