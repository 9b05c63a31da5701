// GoogleTest imports clone for its death tests, and std::thread hides pthread_create.
#include <gtest/gtest.h>
#include <sys/wait.h>
#include <thread>

int unguarded;

TEST(Counter, Races) {
    std::thread other([] { unguarded = 1; });
    unguarded = 2;
    other.join();
}

TEST(Child, Dies) {
    testing::GTEST_FLAG(death_test_style) = "threadsafe";
    EXPECT_DEATH(abort(), "");
}

TEST(Child, Returns) {
    static char stack[1 << 16];
    auto child = [](void *top) {
        char *frame = (char *)__builtin_frame_address(0);
        return frame > stack && frame < top ? 7 : 1;
    };
    int status = 0;
    waitpid(clone(child, std::end(stack), SIGCHLD, std::end(stack)), &status, 0);
    EXPECT_EQ(status, 7 << 8);
}
