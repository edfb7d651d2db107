"""Count, add to a list and deposit under a lock, until the file ``stop`` exists. Print what was acknowledged."""

# ruff: noqa: T201 - the test reads the output

import itertools
import signal
import sys
import time
from contextlib import suppress

from fileserver.client import Client, LockLostError


def deposit(client, name, lock):
    """Write without a condition on the balance, so that only the lock prevents a lost update."""
    balance = client.read("balance")
    if client.exists(f"freeze/{name}"):
        signal.raise_signal(signal.SIGSTOP)
    try:
        with client.transaction(lock=lock) as changes:
            changes.write("balance", str(int(balance.text) + 1))
            changes.append("tokens", f"{lock.version} ")
        print("deposited", lock.version)
    except LockLostError:
        print("fenced", lock.version)


def work(name, *servers):
    with Client(servers, timeout_seconds=120) as client:
        for number in itertools.count():
            if client.exists("stop"):
                return
            print("counted", client.increment("counter"))
            item = f"{name}.{number}"
            client.update("list", lambda old, item=item: (old or b"") + f"{item} ".encode())
            print("listed", item)
            with suppress(LockLostError), client.lock("lock", lease_seconds=2) as lock:
                deposit(client, name, lock)
            time.sleep(0.1)


if __name__ == "__main__":
    work(*sys.argv[1:])
