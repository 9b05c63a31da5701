// Native code that scripts call: through ctypes, as an addon of node, and through JNI.
static long total;

// Two threads that call this at once share the total.
long sum_to(long count)
{
    total = 0;
    for (long number = 1; number <= count; number++)
        total += number; // adds
    return total;
}

__attribute__((noinline)) int poke(int *cell)
{
    return *cell; // crashes
}

void *napi_register_module_v1(void *environment, void *exports)
{
    return poke(0) ? exports : 0;
}

int Java_Caller_poke(void *environment, void *class)
{
    return poke(0) + 1;
}
