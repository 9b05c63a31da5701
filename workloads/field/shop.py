"""Three threads write, parse, price and rank batches of orders.

The argument is the number of batches.
"""

import random
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

KINDS = ["tea", "jam", "rice", "soap", "lamp"]
lock = threading.Lock()
sold = Counter()


@dataclass
class Item:
    product: str
    count: int
    cents: int

    def price(self):
        free = 1 if self.count >= 6 else 0
        sale = self.cents // 10 if self.product.startswith("tea") else 0
        return (self.count - free) * self.cents - sale


def write(source):
    items = []
    for _ in range(source.randint(1, 8)):
        product = f"{source.choice(KINDS)}-{source.randrange(400)}"
        count = source.randint(1, 9)
        items.append(f"{count} x {product} at {source.randint(100, 5000)}")
    return f"customer {source.randrange(60)}: {'; '.join(items)}"


def parse(line):
    customer, rest = line.split(":")
    items = []
    for part in rest.split(";"):
        count, _, product, _, cents = part.split()
        items.append(Item(product, int(count), int(cents)))
    return customer, sorted(items, key=lambda item: item.product)


def best_customers(batch):
    source = random.Random(batch)
    totals = Counter()
    counts = Counter()
    for _ in range(500):
        customer, items = parse(write(source))
        totals[customer] += sum(item.price() for item in items)
        for item in items:
            counts[item.product] += item.count
    with lock:
        sold.update(counts)
    return totals.most_common(10)


with ThreadPoolExecutor(3) as pool:
    rankings = pool.map(best_customers, range(int(sys.argv[1])))
    print(
        sum(cents for ranking in rankings for _, cents in ranking), sum(sold.values())
    )
