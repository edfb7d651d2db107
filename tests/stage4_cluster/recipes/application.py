"""Starts, pauses and kills the workers of ``worker.py``, and reads their journals."""

import json
import os
import signal
import subprocess
import sys
import time

from tests.stage4_cluster.recipes import worker
from tests.support.clusters import READY_SECONDS, ROOT
from tests.support.recipes import load

WORKERS = 3
BUSY_ROLES = ("counter", "limiter", "session", "singleton", "fencing", "semaphore", "queue")
"""These keep reporting progress, in journal entries that are named after the role."""
ROLES = (*BUSY_ROLES, "producer", "configuration", "discovery")


class Application:
    def __init__(self, directory, client, servers, source, roles):
        self.directory = directory
        self.client = client
        self.servers = ",".join(map(str, servers))
        self.recipes = load(source)
        self.roles = roles
        self.names = []
        self.processes = {}
        self.paused = set()
        self.published = []
        self.tokens = {purpose: self.recipes.sign_in(client, []) for purpose in ("lasting", "signed out")}
        (directory / "tokens").write_text(json.dumps(self.tokens))
        (directory / "recipes.py").write_text(source)
        client.write("invoices", "")
        client.write("ledger", "")
        client.write("visits", "0")
        self.publish()

    @property
    def running(self):
        return sorted(self.processes.keys() - self.paused)

    def start_workers(self):
        """Replace the workers that are missing."""
        while len(self.processes) < WORKERS:
            name = f"worker{len(self.names)}"
            self.names.append(name)
            (self.directory / f"{name}.journal").touch()
            command = [sys.executable, "-m", worker.__name__, self.directory, name, self.servers, *self.roles]
            self.processes[name] = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE)

    def pause_in(self, role):
        """Pause the next worker that is inside a role's critical section, and return its name."""
        before = {name: self.seen("trapped", name) for name in self.running}

        def trapped():
            return [name for name, earlier in before.items() if self.seen("trapped", name) != earlier]

        (self.directory / f"{role}.trap").touch()
        self.wait_until(f"a worker enters {role}", trapped)
        [name] = trapped()
        os.waitpid(self.processes[name].pid, os.WUNTRACED)
        self.paused.add(name)
        return name

    def resume(self, name):
        self.processes[name].send_signal(signal.SIGCONT)
        self.paused.remove(name)

    def kill(self, name):
        with self.processes.pop(name) as process:
            process.kill()
        self.paused.discard(name)

    def close(self):
        for name in list(self.processes):
            self.kill(name)

    def publish(self):
        """Publish new settings, which change one key and replace another."""
        number = len(self.published)
        settings = {"release": number, f"feature-{number}": True}
        self.published.append(settings)
        self.recipes.publish_settings(self.client, settings)

    def seen(self, kind, *names):
        """Return the values of one kind from the journals of some workers; by default of all, living or dead."""
        values = []
        for name in names or self.names:
            *lines, _incomplete = (self.directory / f"{name}.journal").read_text().split("\n")
            values += [json.loads(line)[1] for line in lines if line.startswith(f'["{kind}"')]
        return values

    def wait_until(self, what, condition):
        deadline = time.monotonic() + READY_SECONDS
        while True:
            for name, process in self.processes.items():
                assert process.poll() is None, f"{name} has crashed"
            if condition():
                return
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            time.sleep(0.1)

    def await_recovery(self):
        """Wait until every role makes progress, and the running workers see new settings and exactly each other."""
        # One window can't admit this many requests, even with a late report from each worker. So it has to reset.
        steps = worker.LIMIT + WORKERS + 1
        goals = {role: len(self.seen(role)) + steps for role in BUSY_ROLES if role in self.roles}
        self.publish()
        for role, goal in goals.items():
            self.wait_until(f"{role} makes progress", lambda role=role, goal=goal: len(self.seen(role)) >= goal)
        if "configuration" in self.roles:
            self._await_view("settings", self.published[-1])
        if "discovery" in self.roles:
            self._await_view("addresses", self.running)

    def _await_view(self, kind, expected):
        self.wait_until(
            f"every worker sees the {kind} {expected}",
            lambda: all(self.seen(kind, name)[-1:] == [expected] for name in self.running),
        )

    def finish(self):
        """Let the workers drain the queue, and kill them."""
        if "producer" in self.roles:
            (self.directory / "enough jobs").touch()
            self.wait_until("the producers stop", lambda: len(self.seen("all submitted")) == len(self.running))
            self.wait_until("the queue is empty", lambda: not self.client.list("queue/"))
        self.close()
