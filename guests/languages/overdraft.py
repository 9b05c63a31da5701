"""Two threads check a balance and withdraw from it. With "fixed" they hold a lock across both."""

import contextlib
import sys
import threading


class Account:
    def __init__(self) -> None:
        self.balance = 100
        self.lock = threading.Lock() if sys.argv[1:] else contextlib.nullcontext()

    def withdraw(self, amount: int) -> None:
        with self.lock:
            if self.balance >= amount:  # guilty
                print("paid", amount, flush=True)
                self.balance -= amount  # guilty


account = Account()
other = threading.Thread(target=account.withdraw, args=(70,))
other.start()
account.withdraw(60)
other.join()
assert account.balance >= 0
