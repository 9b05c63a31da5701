// Accesses of each class, with C11 atomics and built-in functions.
#include <stdatomic.h>
struct node { int data; atomic_int state; };
atomic_int flag;
int word;
int plain_load(struct node *n) { return n->data; }
void plain_store(void) { word = 1; }
void plain_update(struct node *n) { n->data++; }
int ordering_global(void) { return flag; }
int ordering_member(struct node *n) { return n->state; }
int ordering_built_in(void) { return __atomic_load_n(&word, __ATOMIC_ACQUIRE); }
void ordering_spin(struct node *n) { while (atomic_load_explicit(&n->state, memory_order_acquire) != 3) {} }
void ordering_store(struct node *n) { atomic_store_explicit(&n->state, 1, memory_order_release); }
void ordering_update(void) { flag++; }
int relaxed_load(struct node *n) { return atomic_load_explicit(&n->state, memory_order_relaxed); }
void relaxed_store(void) { __atomic_store_n(&word, 2, __ATOMIC_RELAXED); }
void relaxed_update(void) { atomic_fetch_add_explicit(&flag, 2, memory_order_relaxed); }
int main(void) {}
