// One thread hands data to another by a means that the detector does not know, and declares the edge in an annotation.
#include "twins.h"
#include <valgrind/helgrind.h>

#if UNDER_TSAN
// Definitions here would replace those of ThreadSanitizer.
void AnnotateHappensBefore(const char *file, int line, const volatile void *object);
void AnnotateHappensAfter(const char *file, int line, const volatile void *object);
void __tsan_release(void *object);
void __tsan_acquire(void *object);
#else
#pragma GCC diagnostic ignored "-Wunused-parameter"
#define EMPTY __attribute__((noipa))
EMPTY void AnnotateHappensBefore(const char *file, int line, const volatile void *object) { }
EMPTY void AnnotateHappensAfter(const char *file, int line, const volatile void *object) { }
EMPTY void __tsan_release(void *object) { }
EMPTY void __tsan_acquire(void *object) { }
#endif

static volatile int data, seen;
static char objects[2];
static const char *form;
static int is_other;

static void *produces(void *argument)
{
    data = 1; // race produce
    if (is(form, "function"))
        AnnotateHappensBefore(__FILE__, __LINE__, objects);
    else if (is(form, "tsan"))
        __tsan_release(objects);
    else
        ANNOTATE_HAPPENS_BEFORE(objects);
    return argument;
}

static void *consumes(void *argument)
{
    outlive_the_other();
    if (is(form, "function"))
        AnnotateHappensAfter(__FILE__, __LINE__, objects + is_other);
    else if (is(form, "tsan"))
        __tsan_acquire(objects + is_other);
    else
        ANNOTATE_HAPPENS_AFTER(objects + is_other);
    seen = data; // race consume
    return argument;
}

// usage: annotated function|tsan|valgrind same|other
int main(int argc, char **argv)
{
    form = word(argc, argv, 1, "");
    is_other = is(word(argc, argv, 2, ""), "other");
    side_by_side(produces, consumes, NULL);
    return 0;
}
