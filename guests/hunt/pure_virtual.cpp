// A service runs a virtual function on its own thread until it has nothing left to do or is destroyed.
//
// Bug (destruction before the last use, depth 2): the derived destructor asks the thread to stop, but only the base
// destructor joins it. A thread that has just passed its test calls a pure virtual function, which aborts. `fixed`
// stops and joins the thread before the destruction begins.
#include <atomic>
#include <cstring>
#include <thread>
#pragma GCC optimize("no-devirtualize") // At -O2 the call would become direct, and the bug would be gone.
namespace {

unsigned sums[2];

void checksum(unsigned &sum, int bytes)
{
    for (int at = 0; at < bytes; at++)
        sum = (sum ^ at) * 16777619u;
}

class Service {
public:
    virtual ~Service() { join(); }

    void start(int steps)
    {
        thread = std::thread([this, steps] {
            for (int done = 0; done < steps && !stopping; done++)
                step();
        });
    }

    void request_stop() { stopping = true; }

    void join()
    {
        if (thread.joinable())
            thread.join();
    }

private:
    virtual void step() = 0;

    std::atomic<bool> stopping{false};
    std::thread thread;
};

class Scrubber : public Service {
public:
    ~Scrubber() override { request_stop(); }

private:
    void step() override { checksum(sums[0], 10000); }
};

} // namespace

int main(int argc, char **argv)
{
    bool fixed = argc > 1 && std::strcmp(argv[1], "fixed") == 0;
    {
        Scrubber scrubber;
        scrubber.start(3);
        checksum(sums[1], 1500000);
        if (fixed) {
            scrubber.request_stop();
            scrubber.join();
        }
    }
    return sums[0] == sums[1];
}
