// Fills, sorts and adds up a vector with oneTBB, and counts its values in a concurrent hash map.
// The argument is the size of the vector.
#include <cstdio>
#include <cstdlib>
#include <numeric>
#include <tbb/concurrent_hash_map.h>
#include <tbb/parallel_for.h>
#include <tbb/parallel_reduce.h>
#include <tbb/parallel_sort.h>
#include <vector>

int main(int argc, char **argv)
{
    const long size = argc > 1 ? std::atol(argv[1]) : 1000000;
    std::vector<long> values(size);
    tbb::parallel_for(0L, size, [&](long index) { values[index] = index * index % 100003; });
    tbb::parallel_sort(values);
    auto add = [](auto range, long sum) { return std::accumulate(range.begin(), range.end(), sum); };
    long sum = tbb::parallel_reduce(tbb::blocked_range(values.begin(), values.end()), 0L, add, std::plus<>());
    tbb::concurrent_hash_map<long, int> counts;
    tbb::parallel_for(0L, size, 10L, [&](long index) {
        decltype(counts)::accessor entry;
        counts.insert(entry, values[index]);
        entry->second++;
    });
    std::printf("%ld %zu\n", sum, counts.size());
}
