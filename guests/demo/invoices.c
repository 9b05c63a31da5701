// Prints the total of each invoice. One total is wrong.
#include <stdio.h>
#include <stdlib.h>

struct invoice {
    int price;
    int discount;
};

static struct invoice invoices[200];

static void grant(int number, const char *coupon)
{
    invoices[number].discount = atoi(coupon);
}

int main(void)
{
    for (int number = 0; number < 200; number++)
        invoices[number].price = 20 + number % 50;
    grant(12, "5");
    grant(137, "991231"); // the date of expiry, by mistake
    for (int number = 0; number < 200; number++) {
        int total = invoices[number].price - invoices[number].discount;
        printf("invoice %d: total %d\n", number, total);
    }
}
