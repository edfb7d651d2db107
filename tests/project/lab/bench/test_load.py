"""The load generator of ``bin/bench``, against one server without a cluster, and its figures."""

import json
import os
import subprocess
import sys
import threading
import time
from array import array
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count, islice
from pathlib import Path
from typing import Any
from zlib import compress

import attrs
import pytest
import trio

from fileserver.client import Client
from fileserver.config import Address
from fileserver.server.alone import serve_alone
from lab.bench import cpu
from lab.bench.cpu import CpuMeter, ProcessGone, cpu_us
from lab.bench.load import generator
from lab.bench.load.cleanup import delete_files
from lab.bench.load.contents import SPREAD_BYTES, EmptySample, contents, read_sample
from lab.bench.load.figures import figures_of, nearest_rank
from lab.bench.load.load import (
    Kind,
    Load,
    NotAReply,
    end_of_reply,
    filling,
    first_word,
    is_good,
    is_of,
    prepared,
)
from lab.bench.load.outcome import Outcome
from lab.cli.bench_output import remarks
from tests.support.processes import Process


@pytest.mark.parametrize(
    ("percent", "value"), [(50.0, 500), (90.0, 900), (99.0, 990), (99.9, 999), (100.0, 1000), (0.0, 1)]
)
def test_percentiles_by_nearest_rank(percent: float, value: int) -> None:
    assert nearest_rank(range(1, 1001), percent) == value


def test_percentiles_of_few_values() -> None:
    assert nearest_rank([7], 99.9) == 7
    assert nearest_rank([], 50.0) == 0


def test_figures() -> None:
    figures = figures_of(array("L", [300, 100, 200, 400]), seconds=2.0)
    assert json.loads(json.dumps(figures.to_json())) == {
        "operations": 4,
        "per_second": 2.0,
        "p50_us": 200,
        "p90_us": 400,
        "p99_us": 400,
        "p99.9_us": 400,
        "max_us": 400,
    }
    assert figures_of(array("L"), seconds=0.0).to_json()["per_second"] == 0.0


@pytest.mark.parametrize(
    "reply", [b"OK 12\r\n", b"ERR_BUSY 1 x\r\n", b"CONTENTS 5 3 0\r\na\nb\r\n", b"CONTENTS 5 0 0\r\n\r\n"]
)
def test_where_a_reply_ends(reply: bytes) -> None:
    data = b"before" + reply + b"after"
    assert end_of_reply(data, 6) == 6 + len(reply)
    for length in range(len(reply)):
        end = end_of_reply(data[: 6 + length], 6)
        assert 6 + length < end <= 6 + len(reply), "never more than what is missing"


def test_data_that_is_not_a_reply() -> None:
    with pytest.raises(NotAReply, match="CONTENTS without a size"):
        end_of_reply(b"CONTENTS 5 x 0\r\n", 0)
    assert first_word(b"HTTP/1.1 400 Bad\r\n", 0) == "HTTP/1.1"
    assert first_word(b"\xff" * 100, 0) == "\\xff" * 40
    assert first_word(b"\r\n", 0) == "an empty reply"
    assert not is_good(Kind.READ, b"OK 1\r\n", 0)
    assert is_good(Kind.WRITE, b"OK 1\r\n", 0)


def test_the_same_requests_in_every_run() -> None:
    load = Load(servers=(), read_percent=50, files=7, size_bytes=300, folder="x")
    requests = prepared(load)
    assert requests == prepared(load)
    reads = [data for kind, data in requests if kind is Kind.READ]
    assert 0.45 < len(reads) / len(requests) < 0.55
    assert set(reads) == {b"read x/%d\r\n" % number for number in range(7)}
    assert all(len(data) == len(b"write x/1 300\r\n\r\n") + 300 for kind, data in requests if kind is Kind.WRITE)


def test_requests_for_many_files_name_many() -> None:
    assert len({data for _, data in prepared(Load(servers=(), read_percent=100, files=100_000))}) > 60_000


def test_filling() -> None:
    load = Load(servers=(), read_percent=100, files=2, size_bytes=1)
    requests = list(filling(load))
    assert [data[:-3] for _, data in requests] == [b"write bench/0 1\r\n", b"write bench/1 1\r\n"]
    assert all(kind is Kind.WRITE and data.endswith(b"\r\n") for kind, data in requests)
    assert (load.to_fill().clients, load.to_fill().in_flight, load.to_fill().read_percent) == (16, 32, 0)
    big = attrs.evolve(load, size_bytes=1 << 26).to_fill()
    assert (big.clients, big.in_flight) == (1, 1), "no more than fits into memory"


def test_a_load_recognises_its_files() -> None:
    load = Load(servers=(), files=11)
    assert [name for name in (b"bench/0", b"bench/10") if is_of(load, name)] == [b"bench/0", b"bench/10"]
    others = (b"bench/11", b"bench/01", b"bench/", b"bench/x", b"bench/x/1", b"1", "bench/\u0661".encode())
    assert not any(is_of(load, name) for name in others)


def test_contents_are_random_unless_there_is_a_sample() -> None:
    first, second = islice(contents(5000, 1, None), 2)
    assert len(first) == len(second) == 5000
    assert first != second
    assert len(compress(first)) > 4900
    assert [first, second] == [*islice(contents(5000, 1, None), 2)]


def test_contents_are_pieces_of_a_file_or_of_a_directory(tmp_path: Path) -> None:
    (tmp_path / "b").write_bytes(b"3456789")
    (tmp_path / "a").write_bytes(b"012")
    (tmp_path / "folder").mkdir()
    for size, whole in ((4, b"0123456789"), (25, b"0123456789" * 4)):
        cuts = set(islice(contents(size, 1, tmp_path), 200))
        assert len(cuts) > 5
        assert all(len(cut) == size and cut in whole for cut in cuts)
    assert next(contents(7, 1, tmp_path / "b")) in b"3456789" * 2
    with pytest.raises(EmptySample):
        contents(1, 1, tmp_path / "folder")


def test_a_large_sample_is_read_only_in_part(tmp_path: Path) -> None:
    for name in "abc":
        with (tmp_path / name).open("wb") as file:
            file.truncate(SPREAD_BYTES + 1)
    assert len(read_sample(tmp_path)) == SPREAD_BYTES


# ------------------------------------------------------------------------------------------ the generator


MS_NS = 1_000_000


class Clock:
    """The generator's clock. It only moves when the test moves it, so a slow machine can't change any figure."""

    def __init__(self) -> None:
        self.now_ms = 0

    def monotonic_ns(self) -> int:
        return self.now_ms * MS_NS


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(generator, "time", clock)
    return clock


async def timed_server(
    nursery: trio.Nursery, clock: Clock, takes_ms: Callable[[int], int], replies: float = float("inf")
) -> tuple[Address, list[int]]:
    """Start a server that advances the clock by ``takes_ms(number)`` for each write, and answers the first ``replies``.

    Returns:
        Its address, and a list of the times at which the writes arrived.
    """
    arrivals_ms: list[int] = []

    async def serve(stream: trio.SocketStream) -> None:
        async for data in stream:
            for _ in range(data.count(b"write ")):
                number = len(arrivals_ms)
                arrivals_ms.append(clock.now_ms)
                clock.now_ms += takes_ms(number)
                if number < replies:
                    await stream.send_all(b"OK 1\r\n")

    (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
    return Address("127.0.0.1", listener.socket.getsockname()[1]), arrivals_ms


async def run_until(load: Load, clock: Clock, is_done: Callable[[Outcome], bool]) -> Outcome:
    """Run a load whose time passes in small steps until the condition holds, and then jumps to the end."""
    end_ms = round(load.seconds * 1000)

    def advance(outcome: Outcome, _seconds: float) -> None:
        clock.now_ms = end_ms if is_done(outcome) else min(clock.now_ms + 100, end_ms)

    return await trio.to_thread.run_sync(generator.run, load, advance)


async def load_alone(nursery: trio.Nursery, **settings: Any) -> tuple[Load, Outcome]:
    """Write the files to a server without a cluster, then put the load on it."""
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    load = Load(servers=(Address("127.0.0.1", port),), files=10, **settings)
    filled = await trio.to_thread.run_sync(generator.fill, load)
    assert (filled.operations, filled.errors) == (10, {})
    return load, await trio.to_thread.run_sync(generator.run, load)


@pytest.mark.parametrize(
    ("read_percent", "in_flight", "size_bytes"), [(0, 1, 256), (100, 4, 0), (80, 16, 3000), (50, 2, 1_000_000)]
)
async def test_a_short_load(nursery: trio.Nursery, read_percent: int, in_flight: int, size_bytes: int) -> None:
    _, outcome = await load_alone(
        nursery, read_percent=read_percent, clients=3, in_flight=in_flight, size_bytes=size_bytes, seconds=0.05
    )
    assert not outcome.errors
    assert outcome.operations > 0
    assert bool(outcome.latencies_us(Kind.READ)) is (read_percent > 0)
    assert bool(outcome.latencies_us(Kind.WRITE)) is (read_percent < 100)
    assert len(outcome.latencies_us()) == outcome.operations == outcome.figures().operations
    assert sum(point.operations for point in outcome.points()) == outcome.operations
    assert 0 < outcome.longest_gap_us <= outcome.seconds * 1e6
    assert outcome.generator_us_per_operation() > 0
    assert outcome.server_us_per_operation() is None, "the process isn't known"


async def test_numbered_writes_are_all_made(nursery: trio.Nursery) -> None:
    load, outcome = await load_alone(nursery, once=True, read_percent=50, clients=3, in_flight=2, seconds=0.05)
    assert not outcome.errors
    with Client(load.servers) as client:
        status = await trio.to_thread.run_sync(client.status)
    assert status["version"] == load.files + len(outcome.latencies_us(Kind.WRITE)) > load.files


async def test_files_are_deleted_through_a_server_that_runs(nursery: trio.Nursery) -> None:
    load, _ = await load_alone(nursery, seconds=0.01)
    with trio.socket.socket() as bound:
        await bound.bind(("127.0.0.1", 0))  # This port never listens.
        gone = Address("127.0.0.1", bound.getsockname()[1])
        others = attrs.evolve(load, files=12, folder="others")
        assert not (await trio.to_thread.run_sync(generator.fill, others)).errors
        assert await trio.to_thread.run_sync(delete_files, load.at([gone, *load.servers])) == 0
    with Client(load.servers) as client:
        assert len(await trio.to_thread.run_sync(client.list)) == 12


async def test_files_that_cannot_be_deleted_are_counted(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    load, _ = await load_alone(nursery, seconds=0.01)
    monkeypatch.setattr(generator, "delete", lambda *_: Outcome())
    assert await trio.to_thread.run_sync(delete_files, load) == 10


async def test_the_warm_up_is_not_counted(nursery: trio.Nursery, clock: Clock) -> None:
    seen: list[tuple[float, int]] = []
    address, arrivals_ms = await timed_server(nursery, clock, lambda _: 1)
    load = Load(servers=(address,), clients=1, size_bytes=1, warm_seconds=0.25, seconds=0.5)
    outcome = await trio.to_thread.run_sync(
        partial(generator.run, load, lambda outcome, seconds: seen.append((seconds, outcome.operations)), [os.getpid()])
    )
    assert all(operations == 0 for seconds, operations in seen if seconds < 0)
    assert seen[0][0] < 0 < seen[-1][0]
    assert seen == sorted(seen)
    # At either end, a request may be in flight whose time has passed already.
    assert 750 <= len(arrivals_ms) <= 752
    assert 500 <= outcome.operations <= 502
    assert 0.5 <= outcome.seconds <= 0.501
    assert outcome.server_us_per_operation() == pytest.approx(outcome.generator_us_per_operation(), rel=0.5), (
        "server and generator are one process here"
    )


async def test_a_rate_is_kept(nursery: trio.Nursery, clock: Clock) -> None:
    address, arrivals_ms = await timed_server(nursery, clock, lambda _: 5)
    load = Load(servers=(address,), rate=200.0, clients=4, size_bytes=1, seconds=0.5)
    outcome = await trio.to_thread.run_sync(generator.run, load)
    assert arrivals_ms == [*range(0, 500, 5)]
    assert (outcome.operations, outcome.unsent) == (100, 0)


async def test_no_request_is_due_after_the_end(nursery: trio.Nursery, clock: Clock) -> None:
    """The generator only notices the end long after it has passed, as on a busy machine."""
    address, _ = await timed_server(nursery, clock, lambda number: 300 if number == 99 else 5)
    load = Load(servers=(address,), rate=200.0, clients=4, size_bytes=1, seconds=0.5)
    outcome = await trio.to_thread.run_sync(generator.run, load)
    assert (outcome.operations, outcome.unsent) == (100, 0)


async def test_a_stall_delays_every_request_that_was_due(nursery: trio.Nursery, clock: Clock) -> None:
    """A closed loop with one client would have one slow request instead (coordinated omission)."""
    takes_ms = [300, *[0] * 29, *[10] * 30]
    address, _ = await timed_server(nursery, clock, takes_ms.__getitem__)
    load = Load(servers=(address,), rate=100.0, clients=1, size_bytes=1, seconds=0.6)
    outcome = await trio.to_thread.run_sync(generator.run, load)
    assert [*outcome.latencies_us()] == [*range(300_000, 0, -10_000), *[10_000] * 30]
    assert outcome.longest_gap_us == 300_000


async def test_a_rate_that_cannot_be_reached(nursery: trio.Nursery, clock: Clock) -> None:
    address, _ = await timed_server(nursery, clock, lambda number: 60_000 if number else 1, replies=1)
    load = Load(servers=(address,), rate=1000.0, clients=1, size_bytes=1, seconds=0.1)
    outcome = await trio.to_thread.run_sync(generator.run, load)
    assert (outcome.operations, outcome.unsent) == (1, 98)
    assert outcome.errors == {"connection lost: no reply within 20 s": 1}


async def test_errors_are_counted(nursery: trio.Nursery) -> None:
    """The files to read were never written."""
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    load = Load(servers=(Address("127.0.0.1", port),), read_percent=100, clients=1, files=1, seconds=0.01)
    outcome = await trio.to_thread.run_sync(generator.run, load)
    assert set(outcome.errors) == {"ERR_FILE_NOT_FOUND"}
    assert outcome.operations == 0
    assert sum(point.errors for point in outcome.points()) == outcome.errors.total()


@pytest.mark.parametrize(
    ("says", "error"),
    [
        (b"", "connection lost: closed by the server"),
        (b"CONTENTS 1 many 0\r\n", "connection lost: not a reply: CONTENTS without a size"),
        (b"OK 1\r\nOK 2\r\n", "connection lost: a reply without a request: OK"),
    ],
)
async def test_servers_with_another_protocol(nursery: trio.Nursery, says: bytes, error: str) -> None:
    async def answer(stream: trio.abc.Stream) -> None:
        if await stream.receive_some():  # Clients that connect again may find that the load is over.
            await stream.send_all(says)
        await stream.aclose()

    (listener,) = await nursery.start(partial(trio.serve_tcp, answer, 0, host="127.0.0.1"))
    # The load ends before a client connects again.
    load = Load(servers=(Address("127.0.0.1", listener.socket.getsockname()[1]),), clients=2, seconds=0.05)
    outcome = await trio.to_thread.run_sync(generator.run, load)
    assert outcome.errors == {error: 2}
    assert outcome.operations == (2 if says.startswith(b"OK") else 0)
    filled = await trio.to_thread.run_sync(generator.fill, load)
    assert filled.errors.total() == load.to_fill().clients, "filling ends when all connections are lost"


async def end_at_the_first_request(listener: trio.SocketListener) -> None:
    """Stop listening before closing the connection, so that the client can't connect again in between."""
    async with listener:
        stream = await listener.accept()
    async with stream:
        await stream.receive_some()


@pytest.mark.parametrize("rate", [None, 200.0])
async def test_clients_connect_to_another_server_when_theirs_has_gone(
    nursery: trio.Nursery, clock: Clock, rate: float | None
) -> None:
    """One of two servers ends at its first request."""
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    listener = (await trio.open_tcp_listeners(0, host="127.0.0.1"))[0]
    ending = Address("127.0.0.1", listener.socket.getsockname()[1])
    nursery.start_soon(end_at_the_first_request, listener)
    load = Load(servers=(ending, Address("127.0.0.1", port)), clients=1, rate=rate, seconds=600)
    outcome = await run_until(load, clock, lambda outcome: outcome.operations > 100)
    assert outcome.errors.total() == 1
    assert outcome.operations > 100
    assert outcome.absent == 0
    assert outcome.seconds == 600


@pytest.mark.parametrize("rate", [None, 200.0])
async def test_a_run_lasts_its_full_time_without_any_server(
    nursery: trio.Nursery, clock: Clock, rate: float | None
) -> None:
    listener = (await trio.open_tcp_listeners(0, host="127.0.0.1"))[0]
    nursery.start_soon(end_at_the_first_request, listener)
    load = Load(servers=(Address("127.0.0.1", listener.socket.getsockname()[1]),), clients=1, rate=rate, seconds=600)
    ticks_alone = count()
    outcome = await run_until(load, clock, lambda outcome: outcome.absent == 1 and next(ticks_alone) == 10)
    assert outcome.seconds == 600
    assert outcome.absent == 1
    assert remarks(load, outcome)[0] == "NO server could be reached at the end"


async def test_a_silent_server_is_given_up(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(generator, "DRAIN_SECONDS", 0.05)

    async def say_nothing(_stream: trio.abc.Stream) -> None:
        await trio.sleep_forever()

    (listener,) = await nursery.start(partial(trio.serve_tcp, say_nothing, 0, host="127.0.0.1"))
    load = Load(servers=(Address("127.0.0.1", listener.socket.getsockname()[1]),), clients=2, seconds=0.01)
    outcome = await trio.to_thread.run_sync(generator.run, load)
    assert outcome.errors == {"connection lost: no reply within 0 s": 2}
    nursery.cancel_scope.cancel()


async def test_an_address_without_a_server_is_reported() -> None:
    with trio.socket.socket() as bound:
        await bound.bind(("127.0.0.1", 0))  # This port never listens.
        load = Load(servers=(Address("127.0.0.1", bound.getsockname()[1]),), seconds=1)
        with pytest.raises(OSError, match=r"127\.0\.0\.1:\d+: Connection refused"):
            await trio.to_thread.run_sync(generator.run, load)


def test_stolen_cpu_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    times = tmp_path / "stat"
    monkeypatch.setattr(cpu, "_MACHINE_TIMES", times)
    assert CpuMeter().stolen_share() == 0.0, "other systems than Linux don't tell"
    times.write_text("cpu  10 0 20 30 0 0 5 100 7 0\ncpu0 1 2 3\n")
    meter = CpuMeter()
    times.write_text("cpu  40 0 20 80 0 0 5 120 7 0\ncpu0 1 2 3\n")
    assert meter.stolen_share() == 0.2


@pytest.mark.linux("/proc")
def test_the_busiest_thread_is_charged_only_for_the_measured_period() -> None:
    def spin(cpu_seconds: float) -> int:
        until = time.thread_time() + cpu_seconds
        while time.thread_time() < until:
            pass
        return threading.get_native_id()

    spin(0.3)
    meter = CpuMeter([os.getpid()])
    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(spin, 0.2).result()
        spin(0.05)
        [(busiest, _)] = meter.threads_us().most_common(1)
        assert busiest == worker
        assert 200_000 <= (meter.busiest_thread_us() or 0) <= (meter.servers_us() or 0) - 50_000


def test_the_cpu_time_of_a_process() -> None:
    meter = CpuMeter([os.getpid()])
    began_us = cpu_us([os.getpid()])
    while cpu_us([os.getpid()]) < began_us + 20_000:
        pass
    assert (meter.servers_us() or 0) >= 20_000
    assert meter.own_us() >= 20_000
    with Process([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        meter = CpuMeter([process.pid])
        assert meter.servers_us() is not None
    assert meter.servers_us() is None
    assert meter.busiest_thread_us() is None
    with pytest.raises(ProcessGone, match=f"process {process.pid} has ended"):
        cpu_us([process.pid])
