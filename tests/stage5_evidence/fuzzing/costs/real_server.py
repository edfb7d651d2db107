"""Searches for the costs that only a real server shows: in its sockets, on its disk, and in loops of C functions.

The server has TLS, a user and a rule whose versions fall due. A recipe names an experiment, and perhaps one request:

    crowd; s3 GET /big/large
    aged; versions d/{file}

``crowd`` adds clients that send the request and never read. ``aged`` watches what the request writes to the disk, and
compares its processor time with an empty history and with a full one.
"""

from __future__ import annotations

import resource
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPException
from random import Random
from typing import Final

from fileserver.local_cluster.launcher import NotReady
from fileserver.server.frontends.limits import raise_open_files_limit
from fileserver.store.tables.history.history import HISTORY_BYTES_DEFAULT
from lab.bench.cpu import ProcessGone, cpu_us
from lab.bench.local import children_of, process_figure, temporary_directory
from lab.bench.secure_cluster import PATIENCE_SECONDS, SecureCluster, secure_cluster
from tests.stage5_evidence.fuzzing.costs.checks import MIB, Finding
from tests.stage5_evidence.fuzzing.costs.recipes import Recipe, encode, repeated, single
from tests.stage5_evidence.fuzzing.costs.vocabulary import WEB_TEMPLATES, is_command
from tests.stage5_evidence.fuzzing.costs.web import WebRequest, for_file, is_web

MEMORY_BYTES: Final = 1 << 30
HISTORY_BYTES: Final = HISTORY_BYTES_DEFAULT
CROWD_BYTES_MAX: Final = MEMORY_BYTES // 2
CROWD_MAX: Final = 5000
CROWD_REQUESTS: Final = (
    "100* read d/{n}",
    "read big/large",
    "10* list",
    "dump",
    "follow 0",
    "100* http GET /files/d/{n}",
    "http GET /files/big/large",
    "http GET /files?prefix=d/&format=zip",
    "http GET /watch?after=0",
    "100* s3 GET /d/{n}",
    "s3 GET /big/large",
    "10* s3 GET /names?versions",
)
_CROWD_STATE: Final = ("100* write d/{n} <16000>", "write big/large <16777216>", "3000* write names/{n} <1>")
_JOINING: Final = 100
"""How many clients are added between two looks."""

AGED_REQUESTS: Final = (
    *("versions d/{file}", "versions new", "read d/{file} {old}", "read d/{file} 1", "info-replaced d/{file}"),
    *("all-versions 1", "log {old} {old}", "instant {old} 0", "past {old} 1 0", "write d/{file} <1>"),
    *("revert d/{file} {old}", "copy-version d/{file} {old} copy", "delete-version d/{file} {old}"),
    *WEB_TEMPLATES,
)
AGED_RATIO_MAX: Final = 3
AGED_SLACK_US: Final = 5000
WRITTEN_BYTES_MAX: Final = 4 * MIB
_ATTEMPTS: Final = 3
_ATTEMPTS_MAX: Final = 16
"""For each request: with both histories, and while bisecting."""
_AT_ONCE: Final = 100
"""How many files a document of DeleteObjects names."""
_UNRELATED: Final = "2000* write unrelated/{n} <3000>"
_NEW: Final = "2* write new <1>"
_AFTERMATH_SECONDS: Final = 20.0
"""A job that a request causes runs within this time."""
_LOOK_SECONDS: Final = 0.1
_QUIET_SECONDS: Final = 0.8
_QUIET_US: Final = 100_000
_QUIET_BYTES: Final = 100_000


class _Server:
    """A cluster of one, and a well-behaved client of each port."""

    def __init__(self, cluster: SecureCluster, stack: ExitStack) -> None:
        self.cluster: Final = cluster
        self.line: Final = stack.enter_context(cluster.line())
        self.addresses: Final = cluster.servers.config.server(1).addresses
        (self.pid,) = cluster.servers.pids

    def build(self, *steps: str) -> None:
        """Execute changes of the line protocol."""
        for step in steps:
            self.cluster.change(*encode(step, 0, 0, Random(0)))

    def pids(self) -> list[int]:
        """Return the server's process, and the gateway's if that runs."""
        return [self.pid, *children_of(self.pid)]

    def cost_us(self, step: str) -> int:
        """Return the processor time of a request and a following write, which waits for what the request has left."""
        with ExitStack() as stack:
            if is_web(step):
                port, method, target, headers, body = WebRequest.parse(step, _AT_ONCE)
                ask = stack.enter_context(self.cluster.web(port))
                ask("HEAD", "/d/0" if port == "s3" else "/files/d/0")  # The handshake isn't part of the cost.
            before_us = cpu_us(pids := self.pids())
            if is_web(step):
                status, reply = ask(method, target, body, headers)
                is_refused = status >= HTTPStatus.BAD_REQUEST and status not in (HTTPStatus.NOT_FOUND, HTTPStatus.GONE)
            else:
                reply = self.line(*encode(step, 0, 0, Random(0)))[0].line
                is_refused = reply.startswith(b"ERR_CMD_ERR")
            if is_refused:
                raise ValueError(f"{step!r} is refused, so its cost says nothing: {reply[:300]!r}")
            self.line(b"write other 1\r\nx\r\n")
            return cpu_us(pids) - before_us

    def written_bytes(self) -> int:
        """Return how much the server has written to files."""
        return process_figure(self.pid, "io", "wchar")

    def await_quiet(self) -> None:
        """Wait until the server has finished its jobs, such as a snapshot, or for `PATIENCE_SECONDS`."""
        for _ in range(int(PATIENCE_SECONDS / _QUIET_SECONDS)):
            used_us, written_bytes = cpu_us([self.pid]), self.written_bytes()
            time.sleep(_QUIET_SECONDS)
            if cpu_us([self.pid]) - used_us < _QUIET_US and self.written_bytes() - written_bytes < _QUIET_BYTES:
                return


@contextmanager
def _server() -> Iterator[_Server]:
    with (
        temporary_directory() as directory,
        secure_cluster(1, directory / "data", history_bytes=HISTORY_BYTES) as cluster,
        ExitStack() as stack,
    ):
        server = _Server(cluster, stack)
        resource.prlimit(server.pid, resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
        server.build("keep 1 2592000000000 0 d/", "keep 1 1000000 0 other")
        yield server


# Many slow clients


def check_crowd(step: str, tell: Callable[[str], object] = str) -> list[Finding]:
    """Add clients that don't read, until `CROWD_MAX` of them would evidently fit, or the server suffers."""
    raise_open_files_limit()
    with _server() as server, ExitStack() as crowd:
        server.build(*_CROWD_STATE)
        count, harm = 0, _harm_to_others(server)
        first_bytes = last_bytes = _memory_bytes(server)
        while count < CROWD_MAX and not harm:
            try:
                for _ in range(_JOINING):
                    count += 1
                    _join(server, step, crowd)
                harm = _harm_to_others(server)
                before_bytes, last_bytes = last_bytes, _settled_bytes(server)
            except (OSError, HTTPException, NotReady, ProcessGone) as error:
                harm = "end the server" if server.cluster.servers.ended() else f"make other requests fail: {error!r}"
                break
            taken_bytes, each_bytes = last_bytes - first_bytes, (last_bytes - before_bytes) // _JOINING
            if taken_bytes > CROWD_BYTES_MAX:
                harm = f"take {taken_bytes // MIB} MiB, the last ones {each_bytes >> 10} KiB each"
            elif taken_bytes + (CROWD_MAX - count) * each_bytes < CROWD_BYTES_MAX:
                break
    tell(f"{count:,} clients take {(last_bytes - first_bytes) // MIB} MiB: {step}")
    return [Finding("crowd", f"{count:,} clients that don't read {harm}", f"crowd; {step}")] if harm else []


def _join(server: _Server, step: str, crowd: ExitStack) -> None:
    """Add a client. The server is free to refuse or drop it."""
    cluster, port = server.cluster, single(step).split()[0] if is_web(single(step)) else "client"
    address = server.addresses[port]
    if port == "client":
        data = cluster.sign_in.request + b"".join(encode(step, 0, 0, Random(0)))
    else:
        data = b""
        for request in (WebRequest.parse(each, _AT_ONCE) for each in repeated(step, 0, 0)):
            target, headers = cluster.authorized(port, address, request.method, request.target, request.headers)
            fields = (f"{name}: {value}" for name, value in {"Host": address, **headers}.items())
            data += "\r\n".join((f"{request.method} {target} HTTP/1.1", *fields, "", "")).encode() + request.body
    plain = crowd.enter_context(socket.socket())
    plain.settimeout(PATIENCE_SECONDS)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)  # On loopback, the kernel would buffer megabytes.
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
    with suppress(OSError):
        plain.connect((address.host, address.port))
        crowd.enter_context(cluster.tls.wrap_socket(plain, server_hostname=address.host)).sendall(data)


def _harm_to_others(server: _Server) -> str:
    """Return which request of another client fails; empty if none does."""
    for reply in server.line(b"write other 1\r\nx\r\n", b"read d/1\r\n"):
        if reply.word not in (b"OK", b"CONTENTS"):
            return f"cause {reply.line.decode()!r} for others"
    for port, target in (("http", "/livez"), ("http", "/files/d/1"), ("s3", "/d/1")):
        with server.cluster.web(port) as ask:
            if (status := ask("GET", target)[0]) != HTTPStatus.OK:
                return f"cause status {status} for {target}"
    return ""


def _memory_bytes(server: _Server) -> int:
    return sum(process_figure(pid, "status", "RssAnon") for pid in server.pids()) << 10


def _settled_bytes(server: _Server) -> int:
    """Return the memory once it has stopped growing. The other clients' requests make sure that the server has run."""
    before = -MIB
    while (now := _memory_bytes(server)) >= before + MIB and not _harm_to_others(server):
        before = now
        time.sleep(3 * _LOOK_SECONDS)
    return now


# An old cluster


class _Attempts:
    """Sends requests, each to files that have two versions and that no earlier request has changed."""

    def __init__(self, server: _Server, templates: Sequence[str]) -> None:
        self._server: Final = server
        self._taken = 0
        count = _ATTEMPTS_MAX * sum(map(_files_for, templates))
        server.build(*2 * ("write d/0 <1>", f"{count}* write d/{{n}} <1>"))

    def cost_us(self, template: str) -> int:
        """See `_Server.cost_us`."""
        first, self._taken = self._taken, self._taken + _files_for(template)
        return self._server.cost_us(for_file(template, first))

    def rewritten_bytes(self, templates: Sequence[str]) -> int:
        """Send these requests, and return what the server writes soon afterwards; 0 if that is little."""
        server = self._server
        before, end = server.written_bytes(), time.monotonic() + _AFTERMATH_SECONDS
        for template in templates:
            self.cost_us(template)
        while server.written_bytes() - before <= WRITTEN_BYTES_MAX:
            if time.monotonic() > end:
                return 0
            time.sleep(_LOOK_SECONDS)
        server.await_quiet()
        return server.written_bytes() - before


def check_aged(templates: Sequence[str]) -> Iterator[Finding]:
    """Find requests that take longer with a full history, and the first one that rewrites unrelated files."""
    with _server() as server:
        attempts = _Attempts(server, templates)
        server.build(_NEW)
        rounds = [[*map(attempts.cost_us, templates)] for _ in range(_ATTEMPTS)]
        server.build(_UNRELATED)
        server.await_quiet()
        yield from _rewrites(attempts, [*filter(is_command, templates)])
        server.cluster.fill_history_with_renames()
        server.build(_NEW)
        server.await_quiet()
        for template, young_us in zip(templates, map(min, zip(*rounds, strict=True)), strict=True):
            costs_us = [attempts.cost_us(template)]
            while min(costs_us) > AGED_RATIO_MAX * young_us + AGED_SLACK_US:
                if len(costs_us) > _ATTEMPTS:
                    text = f"from {young_us / 1000:.1f} to {min(costs_us) / 1000:.1f} ms with a full history"
                    yield Finding("aging", text, f"aged; {template}")
                    break
                server.await_quiet()  # A job may have been running.
                costs_us.append(attempts.cost_us(template))


def _rewrites(attempts: _Attempts, suspects: list[str]) -> list[Finding]:
    """Bisect the requests. A job that was due anyway, or that requests share, doesn't come back each time."""
    if not suspects or not all(attempts.rewritten_bytes(suspects) for _ in range(2)):
        return []
    while half := len(suspects) // 2:
        suspects = suspects[:half] if attempts.rewritten_bytes(suspects[:half]) else suspects[half:]
    size = attempts.rewritten_bytes(suspects)
    text = f"each request makes the server write {size // MIB} MiB"
    return [Finding("rewrite", text, f"aged; {suspects[0]}")] if size else []


def _files_for(template: str) -> int:
    return _AT_ONCE if ":{file}>" in template else 1


# Recipes

EXPERIMENTS: Final = ("crowd", "aged")


def check(recipe: str, tell: Callable[[str], object]) -> Iterator[Finding]:
    """Run an experiment with the recipe's request, or else with all of its own. Raises ValueError and NotReady."""
    experiment, *steps = (part.strip() for part in recipe.split(";"))
    for step in steps:
        Recipe.parse(f"N=1; {for_file(step, 0)}")
    if experiment == "aged":
        yield from check_aged(steps or AGED_REQUESTS)
    else:
        for step in steps or CROWD_REQUESTS:
            yield from check_crowd(step, tell)
