// No race: an atomic counter decides which thread takes the lock.
#include <atomic>
#include <cstdio>
#include <mutex>
#include <thread>
#include <unistd.h>
std::atomic<int> ticket;
std::mutex guard;
long total;
void clerk(int pause) {
    for (int job; (job = ticket++) < 60;) {
        usleep(pause);
        if (job % 3) continue;
        std::lock_guard<std::mutex> hold(guard);
        total += job;
    }
}
int main() {
    std::thread a(clerk, 300), b(clerk, 700), c(clerk, 1100);
    a.join(), b.join(), c.join();
    std::printf("%ld\n", total);
}
