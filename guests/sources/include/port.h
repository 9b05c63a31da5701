// Fences whose names do not give them away: macros, or functions with -DFUNCTIONS.
#include <stdatomic.h>

#ifdef FUNCTIONS
static inline void before_publishing(void) { atomic_thread_fence(memory_order_release); }
static inline void after_observing(void) { atomic_thread_fence(memory_order_acquire); }
#else
#define before_publishing() atomic_thread_fence(memory_order_release)
#define after_observing() atomic_thread_fence(memory_order_acquire)
#endif
