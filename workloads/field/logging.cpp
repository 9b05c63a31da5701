// Two threads write to spdlog's asynchronous logger, whose own thread formats the lines.
#include <cstdio>
#include <cstdlib>
#include <spdlog/async.h>
#include <spdlog/sinks/basic_file_sink.h>
#include <spdlog/spdlog.h>
#include <thread>

int main(int argc, char **argv) {
    const int lines = argc > 1 ? std::atoi(argv[1]) : 20000;
    auto logger = spdlog::basic_logger_mt<spdlog::async_factory>("orders", "orders.log", true);
    auto work = [&](int worker) {
        for (int line = 0; line < lines; line++) logger->info("worker {} has order {:>8} at {:.3f}", worker, line, line / 7.0);
    };
    std::thread other(work, 1);
    work(0);
    other.join();
    spdlog::shutdown();
    std::printf("%d lines\n", 2 * lines);
}
