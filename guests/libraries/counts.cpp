// No race: two threads use and destroy their own copies of an object whose parts libstdc++ shares by counting references.
#include <filesystem>
#include <fstream>
#include <future>
#include <locale>
#include <map>
#include <optional>
#include <sstream>
#include <stdexcept>
#include <string>
#include <system_error>
#include <thread>
#include <unistd.h>

namespace fs = std::filesystem;

static thread_local volatile long sink;

// The main thread keeps no copy, so the second thread frees what the first has read.
template <class Make, class Use> static void share(Make make, Use use) {
    using T = decltype(make());
    std::optional<T> copies[2];
    copies[0].emplace(make());
    copies[1].emplace(*copies[0]);
    auto run = [&](int index) {
        usleep(20000 + 30000 * index);
        sink = use(*copies[index]);
        copies[index].reset();
    };
    std::thread first(run, 0), second(run, 1);
    first.join();
    second.join();
}

static long read_text(const std::exception &error) { return error.what()[0]; }

static long rethrow(const std::exception_ptr &pointer) {
    try {
        std::rethrow_exception(pointer);
    } catch (const std::exception &error) {
        return read_text(error);
    }
}

struct Commas : std::numpunct<char> {
    char separator = ',';
    ~Commas() override { separator = 0; }
    char do_thousands_sep() const override { return separator; }
    std::string do_grouping() const override { return "\3"; }
};

static long format(const std::locale &locale) {
    std::ostringstream out;
    out.imbue(locale);
    out << 1234567;
    return out.str().size() + std::use_facet<std::numpunct<char>>(locale).thousands_sep();
}

struct Stream : std::ostringstream {
    Stream() { register_callback([](event, ios_base &, int index) { sink = index; }, 1); }
    Stream(const Stream &other) : std::basic_ios<char>(), std::ostringstream() { copyfmt(other); }
};

static std::shared_future<std::string> failed() {
    std::promise<std::string> promise;
    promise.set_exception(std::make_exception_ptr(std::runtime_error("no paper")));
    return promise.get_future().share();
}

static long get(const std::shared_future<std::string> &future) {
    try {
        return future.get()[0];
    } catch (const std::exception &error) {
        return read_text(error);
    }
}

int main(int, char **argv) {
    const auto denied = std::make_error_code(std::errc::permission_denied);
    const auto name = [](const auto &iterator) { return iterator->path().native()[0]; };
    const std::map<std::string, std::function<void()>> programs = {
        {"runtime_error", [] { share([] { return std::runtime_error("no paper"); }, read_text); }},
        {"logic_error", [] { share([] { return std::out_of_range("too far"); }, read_text); }},
        {"system_error", [&] { share([&] { return std::system_error(denied, "open"); }, read_text); }},
        {"filesystem_error", [&] { share([&] { return fs::filesystem_error("open", "a", denied); }, read_text); }},
        {"exception_ptr", [] { share([] { return std::make_exception_ptr(std::range_error("far")); }, rethrow); }},
        {"locale", [] { share([] { return std::locale(std::locale(), new Commas); }, format); }},
        {"callbacks", [] { share([] { return Stream(); }, [](Stream &out) { return (out << 1).good(); }); }},
        {"init", [] { share([] { return 0; }, [](int) { return std::ios_base::Init(), 0; }); }},
        {"directory", [&] { share([] { return fs::directory_iterator("/"); }, name); }},
        {"recursive", [&] { share([] { return fs::recursive_directory_iterator("/"); }, name); }},
        {"shared_ptr", [] { share([] { return std::make_shared<long>(1); }, [](auto &it) { return *it; }); }},
        {"weak_ptr", [] { share([] { return std::weak_ptr(std::make_shared<long>()); }, [](auto &it) { return it.expired(); }); }},
        {"future", [] { share(failed, get); }},
    };
    programs.at(argv[1])();
}
