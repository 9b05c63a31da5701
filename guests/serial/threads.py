"""Four threads fill one dictionary. The output shows in which order they ran.

usage: threads.py ROUNDS
"""

import sys
import threading

ROUNDS = int(sys.argv[1])
tally: dict[int, int] = {}
order: list[int] = []


def work(who: int) -> None:
    for number in range(ROUNDS):
        key = number * number % 1009
        tally[key] = tally.get(key, 0) + 1
        if number % (ROUNDS // 20) == 0:
            order.append(who)


threads = [threading.Thread(target=work, args=(who,)) for who in range(4)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(sum(tally.values()), "".join(map(str, order)))
