// A counter publishes the first half of an array. The reader takes the element that its argument names, after the writer
// has gone on without any other synchronisation.
#include <atomic>
#include <cstdlib>
#include <thread>
std::atomic<int> progress, phase;
int data[200];
void await(int wanted) {
    while (phase.load(std::memory_order_relaxed) != wanted) {}
}
int main(int, char **argv) {
    std::thread writer([] {
        for (int i = 0; i < 200; i++) {
            if (i == 100) await(1);
            data[i] = i;
            progress++;
        }
        phase.store(2, std::memory_order_relaxed);
    });
    while (progress < 100) {}
    phase.store(1, std::memory_order_relaxed);
    await(2);
    int seen = data[std::atoi(argv[1])];
    writer.join();
    return seen == 0;
}
