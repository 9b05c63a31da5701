// A worker hashes the files in a queue. The main thread hashes one itself, waits until the worker is idle and checks.
//
// Bug (atomicity of two variables, depth 2): the worker takes a file under the lock but counts itself as busy only
// after it has unlocked. In between, the worker looks idle although a file is unfinished. `fixed` counts under the
// lock.
#include <atomic>
#include <condition_variable>
#include <cstring>
#include <deque>
#include <mutex>
#include <thread>

namespace {

struct File {
    int bytes;
    unsigned digest = 0;
    std::atomic<bool> hashed{false};
};

std::mutex mutex;
std::condition_variable finished;
std::deque<File *> queue;
std::atomic<int> busy;
bool fixed;

void hash(File &file)
{
    for (int at = 0; at < file.bytes; at++)
        file.digest = (file.digest ^ at) * 16777619u;
    file.hashed = true;
}

void work()
{
    std::unique_lock<std::mutex> guard(mutex);
    while (!queue.empty()) {
        File *file = queue.front();
        queue.pop_front();
        if (fixed)
            busy++;
        guard.unlock();
        if (!fixed)
            busy++;
        hash(*file);
        guard.lock();
        busy--;
        if (queue.empty())
            finished.notify_all();
    }
}

void wait_until_idle()
{
    std::unique_lock<std::mutex> guard(mutex);
    finished.wait(guard, [] { return queue.empty() && busy == 0; });
}

} // namespace

int main(int argc, char **argv)
{
    fixed = argc > 1 && std::strcmp(argv[1], "fixed") == 0;
    File files[] = {{400000}, {300000}, {30000}, {10000}};
    queue = {&files[0], &files[1], &files[2]};
    std::thread worker(work);
    hash(files[3]);
    wait_until_idle();
    bool complete = true;
    for (const File &file : files)
        complete &= file.hashed;
    worker.join();
    return !complete;
}
