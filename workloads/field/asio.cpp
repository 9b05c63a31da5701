// Three threads run one io_context. Each link sends numbers through a socket pair, and a strand adds them up.
// The argument is the last number.
#include <utility>

#include <boost/asio.hpp>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <thread>

namespace asio = boost::asio;

static asio::io_context context;
static auto strand = asio::make_strand(context);
static long last;
static long sum;

struct Link : std::enable_shared_from_this<Link> {
    asio::local::stream_protocol::socket sender{context}, receiver{context};
    asio::steady_timer timer{context};
    long number = 0;

    void send()
    {
        if (++number > last)
            return;
        asio::async_write(sender, asio::buffer(&number, sizeof number),
                          [self = shared_from_this()](auto, auto) { self->receive(); });
    }

    void receive()
    {
        asio::async_read(receiver, asio::buffer(&number, sizeof number), [self = shared_from_this()](auto, auto) {
            asio::post(strand, [number = self->number] { sum += number; });
            self->timer.expires_after(std::chrono::microseconds(10));
            self->timer.async_wait([self](auto) { self->send(); });
        });
    }
};

int main(int argc, char **argv)
{
    last = argc > 1 ? std::atol(argv[1]) : 3000;
    for (int index = 0; index < 4; index++) {
        auto link = std::make_shared<Link>();
        asio::local::connect_pair(link->sender, link->receiver);
        link->send();
    }
    std::thread second([] { context.run(); });
    std::thread third([] { context.run(); });
    context.run();
    second.join();
    third.join();
    std::printf("%ld\n", sum);
}
