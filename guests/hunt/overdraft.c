// Two clients sign a payment each and draw it from one account, which covers only one of the payments.
//
// Bug (atomicity, depth 2): the balance is checked in one critical section and reduced in another. If both clients
// check before either draws, the account is overdrawn. There is no data race. `fixed` checks again as it draws.
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

struct payment {
    int amount, bytes;
    unsigned signature;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int balance = 100;
static bool fixed;

static int get_balance(void)
{
    pthread_mutex_lock(&lock);
    int value = balance;
    pthread_mutex_unlock(&lock);
    return value;
}

static void draw(int amount)
{
    pthread_mutex_lock(&lock);
    if (!fixed || balance >= amount)
        balance -= amount;
    pthread_mutex_unlock(&lock);
}

static void *pay(void *argument)
{
    struct payment *payment = argument;
    for (int at = 0; at < payment->bytes; at++)
        payment->signature = (payment->signature ^ at) * 16777619u;
    if (get_balance() >= payment->amount)
        draw(payment->amount);
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    struct payment payments[2] = {{.amount = 70, .bytes = 20000}, {.amount = 60, .bytes = 300000}};
    pthread_t clients[2];
    for (int i = 0; i < 2; i++)
        pthread_create(&clients[i], NULL, pay, &payments[i]);
    for (int i = 0; i < 2; i++)
        pthread_join(clients[i], NULL);
    return balance < 0;
}
