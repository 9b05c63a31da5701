// Two receivers count packets and bytes under a seqlock. The main thread takes a snapshot of both counters.
//
// Bug (seqlock misuse, depth 3): nothing keeps the writers apart. While both are in their update the sequence number is
// even, and the reader accepts counters that don't match. `fixed` serialises the writers with a mutex.
#include <atomic>
#include <cstring>
#include <mutex>
#include <thread>

namespace {

constexpr unsigned PACKET_BYTES = 1500;

std::atomic<unsigned> sequence, packets, bytes;
std::mutex writers;
bool fixed;

void checksum(unsigned *sum, unsigned length)
{
    for (unsigned at = 0; at < length; at++)
        *sum = (*sum ^ at) * 16777619u;
}

void receive(unsigned *sum, unsigned count)
{
    checksum(sum, count * PACKET_BYTES);
    std::unique_lock<std::mutex> guard(writers, std::defer_lock);
    if (fixed)
        guard.lock();
    sequence++;
    packets += count;
    bytes += count * PACKET_BYTES;
    sequence++;
}

bool snapshot_matches()
{
    for (;;) {
        unsigned before = sequence, seen_packets = packets, seen_bytes = bytes;
        if (before % 2 == 0 && before == sequence)
            return seen_bytes == seen_packets * PACKET_BYTES;
        std::this_thread::yield();
    }
}

} // namespace

int main(int argc, char **argv)
{
    fixed = argc > 1 && std::strcmp(argv[1], "fixed") == 0;
    unsigned sums[3] = {};
    std::thread first(receive, &sums[0], 10), second(receive, &sums[1], 60);
    checksum(&sums[2], 200000);
    bool matches = snapshot_matches();
    first.join();
    second.join();
    return !matches;
}
