"""The load generator: many clients in one thread.

It shares the CPUs with the servers that it measures, so it does as little as possible: one poller serves all clients,
requests are made in advance, and replies are checked no further than their first word.

*Closed loop* (no rate): each client keeps a fixed number of requests in flight, and sends the next one when it gets a
reply. The servers set the pace. A latency is the time from sending a request to having its whole reply.

*Open loop* (with a rate): requests become due at fixed times, and the next free client sends them. A latency is the
time since the request was *due*, including the wait for a free client. So a server that stalls is charged for every
request that it delayed. A closed loop hides this, because it sends nothing during the stall. Gil Tene calls that
coordinated omission; wrk2 measures as this program does.

A run begins with a warm-up, of which only errors are counted. At the end, nothing more is sent, and replies are awaited
for up to `DRAIN_SECONDS`.

A lost connection counts as an error, and the client connects again. Only when files are filled or deleted, lost
clients stay away, since the work has failed by then.

Invariants:

* `_under_way` is the sum of the lengths of all clients' `waiting`.
* With a rate, `_free` has every client as often as it may send another request.
"""

from __future__ import annotations

import select
import ssl
import time
from array import array
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import cycle

from lab.bench.cpu import CpuMeter
from lab.bench.load.clients import Client, Reconnector, connect_all
from lab.bench.load.load import (
    Kind,
    Load,
    NotAReply,
    Request,
    end_of_reply,
    filling,
    first_word,
    is_good,
    prepared,
)
from lab.bench.load.outcome import INTERVAL_US, Interval, Outcome
from raftnode.eventloop.polling import READABLE, WRITABLE, make_poller

DRAIN_SECONDS = 20.0
"""Longer than a server's request timeout, so that a running server has replied by then."""
_RECEIVE_BYTES = 256 * 1024
_POLL_SECONDS = 0.02
_EVENTS_MAX = 1024
_NOT_READY = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
_SECOND_NS = 1_000_000_000
_INTERVAL_NS = INTERVAL_US * 1000

Progress = Callable[[Outcome, float], None]
"""Called about ten times a second with the outcome so far and the seconds since the measurement began, which are
negative during the warm-up."""


def _ignore(_outcome: Outcome, _seconds: float) -> None:
    """Show no progress."""


def fill(load: Load, progress: Progress = _ignore) -> Outcome:
    """Write all files of the load, so that reads find them.

    Raises:
        OSError: a client can't connect.
    """
    return _Generator(load.to_fill(), filling(load), progress, ()).run()


def delete(load: Load, names: Iterable[bytes]) -> Outcome:
    """Delete these files from the load's servers.

    Raises:
        OSError: a client can't connect.
    """
    requests = ((Kind.WRITE, b"delete %b\r\n" % name) for name in names)
    return _Generator(load.to_fill(), requests, _ignore, ()).run()


def run(
    load: Load, progress: Progress = _ignore, pids: Sequence[int] = (), requests: Sequence[Request] = ()
) -> Outcome:
    """Put the load on its servers for as long as it says.

    Args:
        load: what to send.
        progress: called now and then.
        pids: the servers' processes, to measure their CPU time.
        requests: those of the load, if they are prepared already. That takes longer than a short run.

    Raises:
        OSError: a client can't connect.
        ProcessGone: a server has ended before the measurement began.
    """
    return _Generator(load, cycle(requests or prepared(load)), progress, pids).run()


class _Generator:
    """One run of a load."""

    def __init__(self, load: Load, requests: Iterable[Request], progress: Progress, pids: Sequence[int]) -> None:
        self._load = load
        self._requests: Iterator[Request] = iter(requests)
        self._progress = progress
        self._pids = pids
        self._poller = make_poller()
        self._clients: dict[int, Client] = {}
        self._reconnector = Reconnector(load.servers, load.sign_in)
        self._outcome = Outcome()
        self._interval = Interval(0)
        self._latencies: tuple[array[int], array[int]] = self._interval.latencies_us
        self._under_way = 0
        self._is_over = False
        self._meter: CpuMeter | None = None
        """None during the warm-up."""
        self._free: deque[Client] = deque()
        self._sent_count = 0
        self._started_ns = self._begins_ns = self._last_reply_ns = 0
        self._ends_ns = float("inf")

    def run(self) -> Outcome:
        """Connect, send the load, await the last replies and close."""
        load = self._load
        clients = connect_all(load.servers, load.clients, load.sign_in)
        self._clients = {client.fd: client for client in clients}
        try:
            for client in clients:
                self._poller.register(client.fd, READABLE)
            self._started_ns = now_ns = time.monotonic_ns()
            self._begins_ns = now_ns + round(load.warm_seconds * _SECOND_NS)
            self._ends_ns = self._begins_ns + load.seconds * _SECOND_NS
            if not load.warm_seconds:
                self._begin(now_ns)
            if load.rate is None:
                for client in clients:
                    self._send(client, load.in_flight, now_ns)
            else:
                self._free.extend(clients * load.in_flight)
            self._loop()
        finally:
            for client in self._clients.values():
                client.socket.close()
            self._reconnector.close()
            self._poller.close()
        return self._outcome

    def _loop(self) -> None:
        """Serve the clients until everything is sent and answered, or the time is up."""
        is_open = self._load.rate is not None
        tick_ns = self._started_ns
        while self._under_way or not self._is_over:
            for fd, mask in self._ready(is_open):
                client = self._clients.get(fd)
                if client is None:
                    continue  # The connection was lost a moment ago.
                if mask & WRITABLE:
                    self._flush(client)
                if mask != WRITABLE:
                    self._receive(client)
            now_ns = time.monotonic_ns()
            if is_open:
                self._send_due(now_ns)
            if now_ns >= tick_ns:
                tick_ns = self._tick(now_ns)
        self._finish()

    def _ready(self, is_open: bool) -> list[tuple[int, int]]:
        """Wait until sockets are ready, a request is due or a tick has passed; return the ready sockets."""
        if is_open:
            # The poller waits for whole milliseconds, which would make requests late.
            wait_seconds = _POLL_SECONDS
            if self._free and not self._is_over:
                wait_seconds = min(wait_seconds, max(0.0, (self._due_ns() - time.monotonic_ns()) / _SECOND_NS))
            select.select((self._poller.fileno(),), (), (), wait_seconds)
            return self._poller.poll(0, _EVENTS_MAX)
        return self._poller.poll(_POLL_SECONDS, _EVENTS_MAX)

    def _due_ns(self) -> int:
        """Return when the next request is due."""
        assert self._load.rate is not None
        return self._started_ns + int(self._sent_count * _SECOND_NS / self._load.rate)

    # Sending

    def _send(self, client: Client, count: int, now_ns: int) -> None:
        """Send the next ``count`` requests, unless the time is up or there are no more."""
        if self._is_over:
            return
        datas = []
        for _ in range(count):
            request = next(self._requests, None)
            if request is None:
                self._is_over = True
                break
            kind, data = request
            client.waiting.append((kind, now_ns))
            if self._load.once and kind is Kind.WRITE:
                client.number += 1
                data = client.once % (client.number, data)
            datas.append(data)
        if datas:
            self._under_way += len(datas)
            self._put(client, datas[0] if len(datas) == 1 else b"".join(datas))

    def _send_due(self, now_ns: int) -> None:
        """Send the requests that are due, as far as clients are free."""
        until_ns = min(now_ns, self._ends_ns - 1)  # After a stall, the end may have passed unnoticed.
        while self._free and not self._is_over and (due_ns := self._due_ns()) <= until_ns:
            client = self._free.popleft()
            if self._clients.get(client.fd) is client:
                self._sent_count += 1
                self._send(client, 1, due_ns)

    def _put(self, client: Client, data: bytes) -> None:
        """Send what the socket takes now, and keep the rest."""
        if client.unsent:
            client.unsent += data
            return
        try:
            sent = client.send(data)
        except _NOT_READY:
            sent = 0
        except OSError as error:
            self._lose(client, error.strerror or str(error))
            return
        if sent < len(data):
            client.unsent = data[sent:]
            self._poller.modify(client.fd, READABLE | WRITABLE)

    def _flush(self, client: Client) -> None:
        """Send more of what was kept."""
        data, client.unsent = client.unsent, b""
        self._poller.modify(client.fd, READABLE)
        self._put(client, data)

    # Receiving

    def _receive(self, client: Client) -> None:
        """Take the replies that have arrived, and send as many new requests."""
        try:
            data = client.recv(_RECEIVE_BYTES)
        except _NOT_READY:
            return
        except OSError as error:
            self._lose(client, error.strerror or str(error))
            return
        if not data:
            self._lose(client, "closed by the server")
            return
        now_ns = time.monotonic_ns()
        if client.missing:
            client.received.append(data)
            client.missing -= len(data)
            if client.missing > 0:
                return
            data = b"".join(client.received)
            client.received.clear()
            client.missing = 0
        try:
            answered = self._take_replies(client, data, now_ns)
        except NotAReply as error:
            self._lose(client, str(error))
            return
        if answered:
            if self._load.rate is None:
                self._send(client, answered, now_ns)
            else:
                self._free.extend([client] * answered)

    def _take_replies(self, client: Client, data: bytes, now_ns: int) -> int:
        """Record the complete replies and return their number. Keep the rest."""
        size_bytes = len(data)
        waiting = client.waiting
        position = answered = good = 0
        while position < size_bytes:
            end = end_of_reply(data, position)
            if end > size_bytes:
                client.received.append(data[position:] if position else data)
                client.missing = end - size_bytes
                break
            if not waiting:
                raise NotAReply(f"a reply without a request: {first_word(data, position)}")
            kind, sent_ns = waiting.popleft()
            self._under_way -= 1
            answered += 1
            if is_good(kind, data, position):
                self._latencies[kind].append((now_ns - sent_ns) // 1000)
                good += 1
            else:
                self._count_error(first_word(data, position))
            position = end
        if good:
            gap_ns = now_ns - self._last_reply_ns
            self._last_reply_ns = now_ns
            if gap_ns > self._outcome.longest_gap_us * 1000 and self._meter is not None:
                self._outcome.longest_gap_us = gap_ns // 1000
        return answered

    def _lose(self, client: Client, why: str) -> None:
        """Count a lost connection, and begin to replace it."""
        if self._clients.get(client.fd) is not client:
            return
        del self._clients[client.fd]
        self._poller.unregister(client.fd)
        client.socket.close()
        self._count_error(f"connection lost: {why}")
        self._under_way -= len(client.waiting)
        client.waiting.clear()
        if self._load.seconds != float("inf"):
            self._reconnector.add(client.server)
        elif not self._clients:
            self._is_over = True

    def _add(self, client: Client) -> None:
        """Go on with a client that is connected again."""
        self._clients[client.fd] = client
        self._poller.register(client.fd, READABLE)
        if self._load.rate is None:
            self._send(client, self._load.in_flight, time.monotonic_ns())
        else:
            self._free.extend([client] * self._load.in_flight)

    def _count_error(self, what: str) -> None:
        self._outcome.errors[what] += 1
        self._interval.errors += 1

    # Time

    def _tick(self, now_ns: int) -> int:
        """Do what is done from time to time; return when to do it next."""
        if self._meter is None and now_ns >= self._begins_ns:
            self._begin(now_ns)
        if not self._is_over and now_ns >= self._ends_ns:
            self._is_over = True
        if not self._is_over:
            for client in self._reconnector.take():
                self._add(client)
            self._outcome.absent = len(self._reconnector)
        if now_ns >= self._ends_ns + DRAIN_SECONDS * _SECOND_NS:
            for client in list(self._clients.values()):
                if client.waiting:
                    self._lose(client, f"no reply within {DRAIN_SECONDS:.0f} s")
        if self._meter is not None and now_ns >= self._begins_ns + self._interval.at_us * 1000 + _INTERVAL_NS:
            self._begin_interval((now_ns - self._begins_ns) // _INTERVAL_NS * INTERVAL_US)
        self._progress(self._outcome, (now_ns - self._begins_ns) / _SECOND_NS)
        next_ns = now_ns + _INTERVAL_NS - (now_ns - self._begins_ns) % _INTERVAL_NS
        return next_ns if self._is_over else int(min(next_ns, self._ends_ns))

    def _begin(self, now_ns: int) -> None:
        """End the warm-up, and count from now on."""
        self._begins_ns = self._last_reply_ns = now_ns
        self._ends_ns = now_ns + self._load.seconds * _SECOND_NS
        self._meter = CpuMeter(self._pids)
        self._begin_interval(0)

    def _begin_interval(self, at_us: int) -> None:
        self._interval = Interval(at_us)
        self._latencies = self._interval.latencies_us
        self._outcome.intervals.append(self._interval)

    def _finish(self) -> None:
        """Record what is known only at the end."""
        outcome = self._outcome
        meter = self._meter
        assert meter is not None, "the warm-up is over"
        outcome.busiest_thread_cpu_us = meter.busiest_thread_us()
        outcome.server_cpu_us = meter.servers_us()
        outcome.generator_cpu_us = meter.own_us()
        outcome.stolen_share = meter.stolen_share()
        now_ns = time.monotonic_ns()
        outcome.seconds = (now_ns - self._begins_ns) / _SECOND_NS
        if self._last_reply_ns < self._ends_ns:
            last_gap_ns = min(now_ns, self._ends_ns) - self._last_reply_ns
            outcome.longest_gap_us = max(outcome.longest_gap_us, int(last_gap_ns) // 1000)
        if self._load.rate is not None:
            wanted = int((min(now_ns, self._ends_ns) - self._started_ns) * self._load.rate / _SECOND_NS)
            outcome.unsent = max(0, wanted - self._sent_count)
