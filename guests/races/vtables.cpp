// A destructor begins by storing its class's vtable pointer. That races with a virtual call in another thread only if the
// pointer changes.
#include "twins.h"

struct Worker {
    pthread_t thread;
    virtual void work() { }
    virtual ~Worker();
};

struct Derived : Worker {
    void work() override { }
};

[[gnu::noipa]] static void stop(Worker *worker)
{
    ended(worker->thread);
}

[[gnu::noipa]] Worker::~Worker() // race destructor
{
    stop(this);
}

static void *run(void *worker)
{
    static_cast<Worker *>(worker)->work(); // race call
    return nullptr;
}

// usage: vtables unchanged|changed
int main(int argc, char **argv)
{
    Worker *worker = is(word(argc, argv, 1, ""), "changed") ? new Derived : new Worker;
    must(pthread_create(&worker->thread, nullptr, run, worker));
    delete worker;
    return 0;
}
