// Prints what `relive log` must list, as values.c does.
// log: --calls checked
#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <string>
#include <vector>

namespace shop {
std::atomic<int> sold;

struct Shelf {
    int height;
};

template <class Price> struct Stock : Shelf {
    std::vector<Price> prices;

    __attribute__((noinline)) void show(const std::string &name, int index)
    {
        const char *text = name.c_str();
        int price = prices[index];
        std::printf("name = \"%s\", height = %d, prices[index] = %d\n", text, height, price); // log: name,height,prices[index]
        height += name.size() + index;
    }
};

__attribute__((noinline)) int checked(int amount)
{
    std::printf("call shop::checked(amount = %d)\n", amount);
    if (amount % 3 == 0)
        throw amount;
    std::printf("return from shop::checked: result = %d\n", amount + 1);
    return amount + 1;
}
} // namespace shop

int main(int argc, char **argv)
{
    int seed = std::atoi(argv[argc - 1]);
    for (int amount = seed; amount < seed + 2 * argc; amount++) {
        try {
            shop::sold += shop::checked(amount);
        } catch (int) {
            std::printf("shop::sold = %d\n", shop::sold.load()); // log: shop::sold
        }
        shop::Stock<int>{{amount}, {seed, -amount}}.show("plum " + std::to_string(amount), amount % 2);
        shop::Stock<short>{{7}, {3, 4}}.show(std::string(amount, 'x'), amount % 2);
    }
}
