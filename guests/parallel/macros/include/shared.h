// A header with nothing but macros, which a line table leaves out.
#define PEEK(x) __atomic_load_n(&(x), __ATOMIC_ACQUIRE)
#define POKE(x, value) __atomic_store_n(&(x), value, __ATOMIC_RELEASE)
