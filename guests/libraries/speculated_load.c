// gcc -O1 loads `discount` with a cmov. The source reads it in the second thread only if there is an argument.
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

int discount;

__attribute__((noinline)) int price(int is_member) { return is_member ? discount : 0; }

static void *guest(void *is_member) {
    usleep(100000);
    printf("%d\n", 100 - price(is_member != NULL));
    return NULL;
}

int main(int argc, char **argv) {
    pthread_t t;
    pthread_create(&t, NULL, guest, argv[1]);
    discount = 10;
    pthread_join(t, NULL);
}
