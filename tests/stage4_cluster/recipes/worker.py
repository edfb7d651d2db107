"""One process of an application that uses the recipes, each in a thread. It reports what it sees in a journal.

Arguments: the application's directory, this worker's name, the servers, and the roles to run.
"""

import itertools
import json
import os
import signal
import sys
import threading
import time
import traceback
from contextlib import suppress
from pathlib import Path

from fileserver.client import Client, LockLostError, NoSuchFileError, NotAppliedError, OutcomeUnknownError
from tests.support.recipes import load

LEASE_SECONDS = 2
PAUSE_SECONDS = 0.2
WINDOW_SECONDS = 1
LIMIT = 2
SLOTS = 2
OUTAGE = (NotAppliedError, OutcomeUnknownError)


def outlast_outages(function, *arguments, **options):
    """Repeat a call until the cluster answers, and return its result."""
    while True:
        with suppress(*OUTAGE):
            return function(*arguments, **options)


class Worker:
    def __init__(self, directory, name, servers):
        self.directory = Path(directory)
        self.name = name
        self.client = Client(servers, timeout_seconds=2)
        self.recipes = load((self.directory / "recipes.py").read_text())
        self.journal = os.open(self.directory / f"{name}.journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND)

    def note(self, kind, value=None):
        os.write(self.journal, json.dumps([kind, value]).encode() + b"\n")

    def rounds(self):
        """Yield unique IDs at a steady pace."""
        for number in itertools.count():
            yield f"{self.name}-{number}"
            time.sleep(PAUSE_SECONDS)

    def critical_point(self, role):
        """Pause the whole process here if the test has set a trap, and no other worker has sprung it."""
        with suppress(FileNotFoundError):
            (self.directory / f"{role}.trap").unlink()
            self.note("trapped", self.name)
            signal.raise_signal(signal.SIGSTOP)
        self.note(role)

    def counter(self):
        for event in self.rounds():
            self.note("counting", event)
            for _ in range(2):
                outlast_outages(self.recipes.count_once, self.client, "visits", event)
            self.note("counter", event)

    def limiter(self):
        for _ in self.rounds():
            began = time.monotonic()
            if self.recipes.is_allowed(self.client, "steady user", LIMIT, WINDOW_SECONDS):
                self.note("limiter", [began, time.monotonic()])
            # Each second, all workers race for the allowance of a new user, whose window outlasts the test.
            user = f"user {began:.0f}"
            if self.recipes.is_allowed(self.client, user, LIMIT, 3600):
                self.note("allowed", user)

    def session(self):
        tokens = json.loads((self.directory / "tokens").read_text())
        for item in self.rounds():

            def add(cart, item=item):
                return [*cart, item]

            with suppress(*OUTAGE):
                self.recipes.change_session(self.client, tokens["lasting"], add)
                self.note("session", item)
                assert item in self.recipes.load_session(self.client, tokens["lasting"])
            with suppress(NoSuchFileError, *OUTAGE):
                self.recipes.change_session(self.client, tokens["signed out"], add)
            with suppress(NoSuchFileError, *OUTAGE):
                abandoned = self.recipes.sign_in(self.client, [], idle_seconds=1)
                self.recipes.change_session(self.client, abandoned, add)

    def configuration(self):
        with outlast_outages(self.client.mirror, "config/") as mirror:
            while True:
                self.note("settings", self.recipes.current_settings(mirror))
                mirror.wait()

    def discovery(self):
        with outlast_outages(self.client.mirror, "services/shop/") as mirror:
            while True:
                # Only entering the block can fail, so this loop doesn't do the recipe's job of registering again.
                with suppress(*OUTAGE), self.recipes.register(self.client, "shop", self.name, LEASE_SECONDS):
                    while True:
                        self.note("addresses", self.recipes.addresses(mirror))
                        mirror.wait()

    def singleton(self):
        def issue_invoice(changes):
            number = len(self.client.read("invoices").content.split())
            self.critical_point("singleton")
            changes.append("invoices", f"{number}\n")

        self.recipes.run_singleton(self.client, "billing", self.name, issue_invoice, PAUSE_SECONDS, LEASE_SECONDS)

    def fencing(self):
        for entry in self.rounds():

            def add(old, entry=entry):
                self.critical_point("fencing")
                return old + f"{entry}\n".encode()

            with suppress(*OUTAGE):
                self.recipes.fenced_update(self.client, "ledger", add, LEASE_SECONDS)
                self.note("booked", entry)

    def semaphore(self):
        for _ in self.rounds():
            with suppress(LockLostError), self.recipes.semaphore(self.client, "exports", SLOTS, LEASE_SECONDS) as held:
                began = time.monotonic()
                self.critical_point("semaphore")
                time.sleep(2 * PAUSE_SECONDS)
                ended = time.monotonic()
                held.check()
                self.note("held", [began, ended])

    def producer(self):
        for job in self.rounds():
            if (self.directory / "enough jobs").exists():
                break
            outlast_outages(self.recipes.submit, self.client, job, job)
            self.note("submitted", job)
            time.sleep(PAUSE_SECONDS)
            outlast_outages(self.recipes.submit, self.client, job, job)
        self.note("all submitted")

    def queue(self):
        def handle(content):
            self.critical_point("queue")
            return content.upper()

        self.recipes.work(self.client, handle, LEASE_SECONDS)


def crash(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main(directory, name, servers, *roles):
    threading.excepthook = crash
    worker = Worker(directory, name, servers)
    for role in roles:
        threading.Thread(target=getattr(worker, role), daemon=True).start()
    sys.stdin.read()  # This returns if the test dies.


if __name__ == "__main__":
    main(*sys.argv[1:])
