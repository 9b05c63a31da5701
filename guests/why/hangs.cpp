// One thread waits for a future while it holds the mutex that the other needs in order to fulfil it.
#include <future>
#include <mutex>

std::mutex lock;

int main()
{
    std::scoped_lock held(lock); // held
    auto answer = std::async(std::launch::async, [] {
        std::scoped_lock wanted(lock); // wanted
        return 0;
    });
    return answer.get(); // awaited
}
