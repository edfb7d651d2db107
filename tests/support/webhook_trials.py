"""Random faults around ``bin/fs notify``, checked against a watch of the test's own.

A seed determines the order of the faults and the writes that race with them, but not their timing. A failure begins
with the guarantee that was broken.
"""

import http.client
import random
import re
import signal
import socket
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from uuid import uuid4

from botocore.exceptions import BotoCoreError
from botocore.exceptions import ClientError as S3Error

from fileserver import testing
from fileserver.client import Client, ClientError
from tests.support.clusters import ROOT
from tests.support.s3_clients import s3_client
from tests.support.webhooks import CREATED, REMOVED, Command, Receiver, object_in, position_in, version_in, wait_for

IN_ORDER = "in order, one at a time and at least once"
HELD = "changes are held while the receiver is down"
NEW_FILES = "every new file that still exists is reported"

_HISTORY_CHANGES = 1000
"""What even the smallest history keeps."""
_PATIENCE_SECONDS = 60
_NAMES = [f"hook/part/{number}" for number in range(16)]
_FAILED_WRITE = (OSError, ClientError, BotoCoreError, S3Error, http.client.HTTPException)


class Writers:
    """Changes a few shared files through each protocol. A write may fail, since servers are killed meanwhile."""

    def __init__(self, cluster, key, stack):
        self.successes = Counter()
        self.protocols = (self.line, self.s3, self.http, self.memcached)
        self._cluster = cluster
        self._client = stack.enter_context(Client(cluster.servers))
        ports = {each: cluster.address(each, "s3").port for each in cluster.ids}
        self._s3 = {each: stack.enter_context(s3_client(port, "root", key)) for each, port in ports.items()}

    def write(self, protocol, seed):
        rng = random.Random(seed)
        for _ in range(6):
            content = None if rng.random() < 0.3 else b"x" * rng.randrange(1, 2000)
            with suppress(*_FAILED_WRITE):
                is_done = protocol(rng.choice(self._cluster.ids), rng.choice(_NAMES), content)
                self.successes[protocol.__name__] += bool(is_done)
            time.sleep(rng.random() / 50)

    def line(self, _server, name, content):
        if content is None:
            return self._client.rename(name, "hook/part/renamed")
        if len(content) % 2:
            return self._client.append(name, content)
        return self._client.write(name, content, expires_in_seconds=len(content) % 3)

    def s3(self, server, name, content):
        bucket, _, key = name.partition("/")
        if content is None:
            return self._s3[server].delete_object(Bucket=bucket, Key=key)
        return self._s3[server].put_object(Bucket=bucket, Key=key, Body=content)

    def http(self, server, name, content):
        address = self._cluster.address(server, "http")
        with closing(http.client.HTTPConnection(address.host, address.port, _PATIENCE_SECONDS)) as connection:
            connection.request("DELETE" if content is None else "PUT", f"/files/{name}", content)
            return connection.getresponse().status < 300

    def memcached(self, server, name, content):
        address = self._cluster.address(server, "memcached")
        with socket.create_connection((address.host, address.port), _PATIENCE_SECONDS) as stream:
            if content is None:
                stream.sendall(b"delete %s\r\n" % name.encode())
            else:
                stream.sendall(b"set %s 0 0 %d\r\n%s\r\n" % (name.encode(), len(content), content))
            return stream.recv(100).startswith((b"STORED", b"DELETED"))


class Run:
    """One process of the command. It has its own receiver, because only a restart may go back to earlier events."""

    def __init__(self, stack, log, arguments, environment, reply):
        self.attempts = []
        """Each event that was posted, and whether it was accepted."""
        self.has_overlapped = False
        self._reply = reply
        self._busy = threading.Lock()
        self.receiver = stack.enter_context(Receiver())
        self.receiver.status_for = self._status_for
        self._manager = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        name = uuid4().hex
        self._manager.bind(f"\0{name}")
        self._manager.setblocking(False)
        self._waiting = 0
        environment = environment | {"NOTIFY_SOCKET": f"@{name}"}
        self.command = stack.enter_context(Command(log, *arguments, "--to", self.receiver.url, environment=environment))
        stack.callback(self.command.kill)

    def _status_for(self, event, _headers):
        self.has_overlapped |= self._busy.locked()
        with self._busy:
            status = self._reply()
            self.attempts.append((event, status == 200))
        if status is None:
            raise ConnectionAbortedError  # This closes the connection without a reply.
        return status

    def waiting(self):
        """Return how many events are waiting, according to the last status for systemd."""
        with suppress(BlockingIOError):
            while True:
                if found := re.search(rb"([\d,]+) waiting", self._manager.recv(4096)):
                    self._waiting = int(found[1].replace(b",", b""))
        return self._waiting

    def gaps(self):
        found = re.findall(r"warning: versions (\d+) to (\d+) ", self.command.output)
        return [range(int(first), int(last) + 1) for first, last in found]


class Trial:
    """A cluster with a tiny history, and the command."""

    def __init__(self, stack, directory, seed, nodes, checkout):
        self._stack = stack
        self._directory = directory
        self._rng = random.Random(seed)
        self._cluster = stack.enter_context(testing.cluster(nodes, history_bytes=1))
        self._admin = stack.enter_context(Client(self._cluster.servers, auth=self._cluster.operator))
        self._admin.users.add("root", admin=[""])
        self._admin.users.change("anyone", admin=[], read=[], write=["hook/part/"])  # Every user has these rights.
        token = self._admin.users.add("hook", read=["hook/"])
        self._environment = {"QUINTET_USER": "hook", "QUINTET_TOKEN": token, "PYTHONPATH": str(checkout)}
        self._writers = Writers(self._cluster, self._admin.users.new_key("root"), stack)
        self._threads = stack.enter_context(ThreadPoolExecutor())
        self._admin.write("hook/", b"")
        self._watch = stack.enter_context(self._admin.watch("hook/", with_content=False))
        self._changes = {}
        """The event's name, the path and the file's size for each version."""
        self._files = {}
        """The version and the size of each file."""
        self._replies = [200]
        """The receiver picks one of these for each event. With None, it dies before replying."""
        self._state = directory / "state"
        self._runs = []
        self._start()
        wait_for(self._state.exists, lambda: self._run.command.output)

    # The faults

    def kill_command(self):
        self._replies = [200, 503]
        self._write()
        self._write(during=lambda: self._stop(self._rng.choice((signal.SIGKILL, signal.SIGTERM))))
        self._start()

    def crash_with_waiting_events(self):
        self._fill_backlog()
        self._stop(signal.SIGKILL)
        self._start()

    def kill_receiver(self):
        self._replies = [200] * 20 + [None, 302, 404, 500]
        self._write()
        self._replies = [self._rng.choice((None, 503))]
        attempts = len(self._run.attempts)
        self._write()
        self._admin.write("hook/refused", b"")
        wait_for(lambda: len(self._run.attempts) > attempts, lambda: f"{IN_ORDER}: nothing is posted")

    def kill_servers(self):
        ids = self._cluster.ids
        victims = self._rng.choice(([self._cluster.leader()], [self._rng.choice(ids)], ids[:2]))

        def crash():
            self._cluster.kill(*victims)
            self._cluster.restart(*victims)

        self._write(during=crash)

    def overrun_while_receiver_is_down(self):
        held = self._fill_backlog()
        self._overrun()
        self._settle()
        lost = held - self._accepted()
        assert not lost, f"{HELD}: {sorted(lost)} were lost"

    def overrun_while_command_is_down(self):
        self._write(during=lambda: self._stop(signal.SIGKILL))
        for letter in "ba":  # The writers may replace any of their own files before the restart.
            self._admin.write(f"hook/{len(self._runs)}{letter}", b"")
        self._overrun()
        self._replies = [200] * 10 + [503]
        self._write(during=self._start)
        self._run.command.wait_for_output("left the history")
        if self._rng.random() < 0.5:  # Interrupt the catch-up.
            self._stop(signal.SIGKILL)
            self._start()
        self._settle()

    def overrun_while_command_is_paused(self):
        self._run.command.send_signal(signal.SIGSTOP)
        self._overrun()
        self._write(during=lambda: self._run.command.send_signal(signal.SIGCONT))

    def narrow_permission(self):
        self._write(during=lambda: self._admin.users.change("hook", read=["hook/", "more/"]))
        self._write(during=lambda: self._admin.users.change("hook", read=["hook/part/"]))
        self._admin.write("hook/hidden", b"")
        version = self._observe()
        command = self._run.command
        wait_for(lambda: command.poll() is not None or position_in(self._state) >= version, lambda: command.output)
        assert command.poll() == 2, f"{IN_ORDER}: the position has passed a file that the user can't read"
        self._admin.users.change("hook", read=["hook/"])
        self._start()

    FAULTS = (
        kill_command,
        crash_with_waiting_events,
        kill_receiver,
        kill_servers,
        overrun_while_receiver_is_down,
        overrun_while_command_is_down,
        overrun_while_command_is_paused,
        narrow_permission,
    )

    def run(self, faults):
        """Cause each fault once. The command often has no time to recover before the next."""
        for fault in self._rng.sample(faults, len(faults)):
            print(time.strftime("%X"), fault.__name__)  # noqa: T201 - pytest shows it after a failure
            fault(self)
            self._replies = [200]
        self._write()
        self._settle()
        self._stop(signal.SIGTERM)
        for protocol in self._writers.protocols:
            assert self._writers.successes[protocol.__name__], f"no write through {protocol.__name__} has worked"

    # Their parts

    @property
    def _run(self):
        return self._runs[-1]

    def _start(self):
        log = self._directory / f"run-{len(self._runs)}.log"
        arguments = ("--servers", ",".join(self._cluster.servers), "notify", "hook/", "--state", self._state)
        self._runs.append(Run(self._stack, log, arguments, self._environment, self._reply))

    def _reply(self):
        time.sleep(0.001)  # Long enough for overlapping requests to show.
        return random.choice(self._replies)

    def _stop(self, signal_number):
        self._run.command.send_signal(signal_number)
        self._run.command.wait(_PATIENCE_SECONDS)

    def _write(self, during=lambda: None):
        writers = self._writers
        jobs = [self._threads.submit(writers.write, each, self._rng.random()) for each in writers.protocols]
        time.sleep(self._rng.random() / 20)
        during()
        for job in jobs:
            job.result()
        self._observe()

    def _overrun(self):
        """Fill the history with another bucket's changes, in steps that the test's own watch can follow."""
        for _ in range(3):
            self._write(during=self._write_elsewhere)

    def _write_elsewhere(self):
        for _ in range(10):
            with self._admin.transaction() as transaction:
                for number in range(_HISTORY_CHANGES // 20):
                    transaction.write(f"other/{number}", b"")

    def _fill_backlog(self):
        """Take the receiver down, and return the versions of some changes once the command has collected them."""
        before = self._settle()
        wait_for(lambda: not self._run.waiting(), lambda: self._run.command.output)
        self._replies = [self._rng.choice((None, 503))]
        self._write()
        self._write()
        held = {each for each in self._changes if each > before} - self._accepted()
        wait_for(lambda: self._run.waiting() >= len(held), lambda: f"{HELD}: only {self._run.waiting()} are waiting")
        return held

    def _observe(self):
        """Record all changes so far, and return the current version."""
        self._run.waiting()  # Unread statuses would hold up the command.
        version = self._admin.write("hook/", b"")
        while self._watch.version < version:
            change = self._watch.wait(_PATIENCE_SECONDS)
            assert change is not None, "the test's own watch is stuck"
            assert change.what != "reset", "the test's own watch has a gap"
            self._record(change)
        return version

    def _record(self, change):
        path = change.text_name
        if path.endswith("/"):
            return
        _, old_size = self._files.pop(path, (0, 0))
        if change.what in ("delete", "expire"):
            self._changes[change.version] = (REMOVED, path, None)
        else:
            size = change.size_bytes + (old_size if change.what == "append" else 0)
            self._changes[change.version] = (CREATED, path, size)
            self._files[path] = (change.version, size)

    def _settle(self):
        """Let the command catch up, check everything so far, and return the version that it has reached."""
        self._replies = [200]
        version = self._observe()
        command = self._run.command
        wait_for(lambda: position_in(self._state) >= version or command.poll() is not None, lambda: command.output)
        assert command.poll() is None, command.output
        attempts = [[*run.attempts] for run in self._runs]
        self._observe()  # Files may have expired meanwhile.
        for run, posted in zip(self._runs, attempts, strict=True):
            self._check_posts(run, posted)
        self._check_losses(version)
        return version

    # The checks

    def _accepted(self):
        return {version_in(event) for run in self._runs for event, is_accepted in [*run.attempts] if is_accepted}

    def _check_posts(self, run, attempts):
        assert "Traceback" not in run.command.output
        assert not run.has_overlapped, f"{IN_ORDER}: two requests overlapped"
        previous = 0
        was_accepted = True
        for event, is_accepted in attempts:
            version = version_in(event)
            assert version >= previous, f"{IN_ORDER}: {version} came after {previous}"
            assert was_accepted or version == previous, f"{IN_ORDER}: {version} didn't wait for {previous}"
            name, path, size = self._changes[version]
            assert (event["EventName"], event["Key"], object_in(event).get("size", size)) == (name, path, size)
            previous = version
            was_accepted = is_accepted

    def _check_losses(self, until):
        gaps = [gap for run in self._runs for gap in run.gaps()]
        assert all(len(gap) >= _HISTORY_CHANGES for gap in gaps), f"{IN_ORDER}: the history still had one of {gaps}"
        existing = {version for version, _ in self._files.values()}
        for version in sorted(self._changes.keys() - self._accepted()):
            if version <= until:
                change = f"version {version}, {self._changes[version]}"
                assert any(version in gap for gap in gaps), f"{IN_ORDER}: {change} was lost without a warning"
                assert version not in existing, f"{NEW_FILES}: {change} wasn't"


def run_trial(directory, seed, faults, nodes=3, checkout=ROOT):
    """Raise AssertionError if the command of a checkout breaks a guarantee."""
    with ExitStack() as stack:
        Trial(stack, directory, seed, nodes, checkout).run(faults)
