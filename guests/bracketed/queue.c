/* A lock-free Michael-Scott queue on the heap, with each operation bracketed as a whole. Nodes are never freed. */
#include "workers.h"

enum { ITEMS = 40 };

struct node {
    struct node *next;
    char item;
};

static struct queue {
    relive_object object;
    struct node *head, *tail;
} *queue;

static char taken[WORKERS][ITEMS + 1];

#define LOAD(pointer) __atomic_load_n(&(pointer), __ATOMIC_ACQUIRE)

static int swap(struct node **place, struct node *from, struct node *to) {
    return __atomic_compare_exchange_n(place, &from, to, 0, __ATOMIC_ACQ_REL, __ATOMIC_ACQUIRE);
}

static struct node *new_node(char item) {
    struct node *node = (struct node *)calloc(1, sizeof *node);
    node->item = item;
    return node;
}

static void push(char item) {
    struct node *node = new_node(item);
    relive_write_enter(&queue->object);
    for (int is_linked = 0; !is_linked;) {
        struct node *tail = LOAD(queue->tail);
        is_linked = swap(&tail->next, NULL, node);
        swap(&queue->tail, tail, LOAD(tail->next));
    }
    relive_write_exit(&queue->object);
}

/* Returns 0 if the queue is empty. */
static char pop(void) {
    struct node *head, *next;
    relive_write_enter(&queue->object);
    do {
        head = LOAD(queue->head);
        next = LOAD(head->next);
    } while (next && !swap(&queue->head, head, next));
    relive_write_exit(&queue->object);
    return next ? next->item : 0;
}

static void *worker(void *argument) {
    size_t number = (size_t)argument;
    for (int i = 0; i < ITEMS; i++) {
        jitter();
        if (number % 2 == 0) push((char)('a' + number));
        while (number % 2 == 1 && !(taken[number][i] = pop())) sched_yield();
    }
    return NULL;
}

int main(void) {
    queue = (struct queue *)malloc(sizeof *queue);
    relive_object_init(&queue->object);
    queue->head = queue->tail = new_node(0);
    run_workers(worker);
    assert(pop() == 0);
    printf("%s\n%s\n", taken[1], taken[3]);
    return 0;
}
