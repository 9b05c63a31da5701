// Fails as its argument says, or passes. The tests of the editor's extension depend on the line numbers.
#include <assert.h>
#include <stdio.h>
#include <string.h>

struct account {
    const char *owner;
    long balance;
};

static struct account accounts[] = {{"ada", 70}, {"bob", 30}};

static struct account *find(const char *owner)
{
    for (int index = 0; index < 2; index++)
        if (strcmp(accounts[index].owner, owner) == 0)
            return &accounts[index];
    return NULL;
}

static void pay(const char *owner, long amount)
{
    struct account *account = find(owner);
    printf("paying %ld to %s\n", amount, owner);
    account->balance += amount;
}

int main(int count, char **words)
{
    const char *how = count > 1 ? words[1] : "pass";
    setlinebuf(stdout);
    pay("ada", 5);
    pay(strcmp(how, "crash") == 0 ? "eve" : "bob", 8);
    assert(strcmp(how, "abort") != 0);
    return strcmp(how, "exit") == 0;
}
