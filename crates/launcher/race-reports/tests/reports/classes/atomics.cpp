// Accesses of each class, with std::atomic.
#include <atomic>
#include <memory>
struct Node { int data; std::atomic<int> state; std::atomic<bool> done; std::atomic<Node *> next; };
extern "C" {
int plain_load(Node *n) { return n->data; }
void plain_update(Node *n) { n->data++; }
int ordering_conversion(Node *n) { return n->state; }
Node *ordering_pointer(Node *n) { return n->next.load(std::memory_order_acquire); }
void ordering_spin(Node *n) { while (n->state.load(std::memory_order_acquire) != 3) {} }
void ordering_store(Node *n) { n->done.store(true, std::memory_order_release); }
void ordering_update(Node *n) { n->state++; }
void ordering_advance(Node *n) { n->state.store(n->state.load(std::memory_order_acquire) + 1, std::memory_order_release); }
long ordering_count(std::shared_ptr<Node> &n) { return n.use_count(); }
int relaxed_load(Node *n) { return n->state.load(std::memory_order_relaxed); }
void relaxed_store(Node *n) { n->state.store(2, std::memory_order_relaxed); }
void relaxed_update(Node *n) { n->state.fetch_add(2, std::memory_order_relaxed); }
}
int main() {}
