"""Delivery slows down for a receiver that can't keep up, and speeds up again. Time is simulated."""

import json
import math
from contextlib import asynccontextmanager
from itertools import pairwise
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

import pytest
import trio

from fileserver.webhooks.backlog import CREATED, Backlog, Event, Filter
from fileserver.webhooks.endpoint import Endpoint, Url
from fileserver.webhooks.notifier import Notifier
from fileserver.webhooks.payloads import Description
from fileserver.webhooks.receiver import REPLY_SECONDS, DeliveryError, OverloadError
from tests.support.webhooks import version_in


@pytest.fixture(autouse=True)
def no_threads(monkeypatch):
    """The clock would jump while a thread looks up the details of events."""

    async def run_here(function, *arguments, **_):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_here)


class Attempt(NamedTuple):
    time: float
    name: str
    concurrency: int


class Application:
    """A receiver with a queue. Like most servers, it also works through the requests whose client has given up."""

    endpoint = Endpoint(Url.parse("http://receiver.test/"))

    def __init__(self, workers=200, seconds=1.0):
        self.seconds_for = lambda _name: seconds
        self.refusal_for = lambda _name: None
        self.attempts = []
        self.accepted = []
        self.open_requests = 0
        self._free_at = [0.0] * workers

    async def close_idle_connections(self):
        pass

    async def post(self, body):
        event = json.loads(body)
        name = event["Key"].removeprefix("b/")
        self.open_requests += 1
        self.attempts.append(Attempt(trio.current_time(), name, self.open_requests))
        try:
            if refusal := self.refusal_for(name):
                await trio.sleep(0.001)
                raise refusal
            with trio.fail_after(REPLY_SECONDS):
                await trio.sleep_until(self._enqueue(self.seconds_for(name)))
        except trio.TooSlowError:
            raise OverloadError("no reply") from None
        finally:
            self.open_requests -= 1
        self.accepted.append((name, version_in(event)))

    def _enqueue(self, seconds):
        self._free_at.sort()
        self._free_at[0] = max(self._free_at[0], trio.current_time()) + seconds
        return self._free_at[0]


class Webhook:
    def __init__(self, application, parallel):
        source = SimpleNamespace(describe=lambda events: [Description(0) for _ in events])
        self.backlog = Backlog(0, Filter(), is_per_file=parallel > 1)
        self.notifier = Notifier(source, self.backlog, application, parallel, lambda _: None)

    def add(self, names):
        numbered = enumerate(names, self.backlog.received + 1)
        events = [Event(version, CREATED, f"b/{name}".encode(), 0) for version, name in numbered]
        self.notifier.add(events, events[-1].version)

    async def seconds_for(self, names, *, stuck=0):
        """Add events, and return how long it takes until only so many are left."""
        start = trio.current_time()
        self.add(names)
        while len(self.backlog) > stuck:
            assert trio.current_time() < start + 20_000
            await trio.sleep(max((trio.current_time() - start) / 100, 0.05))
        return trio.current_time() - start


@asynccontextmanager
async def delivering_to(application, parallel=16):
    webhook = Webhook(application, parallel)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(webhook.notifier.send_all)
        yield webhook
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("workers", "seconds", "files"), [(1, 3, 40), (1, 3, 400), (2, 10, 100), (1, 20, 100)])
async def test_a_slow_receiver_gets_all_files_in_twice_the_time_that_it_needs(autojump_clock, workers, seconds, files):
    async with delivering_to(Application(workers, seconds)) as webhook:
        assert await webhook.seconds_for(range(files)) < 2 * files * seconds / workers


@pytest.mark.parametrize("seconds", [1, 29])
async def test_a_healthy_receiver_gets_the_full_speed_from_the_start(autojump_clock, seconds):
    async with delivering_to(Application(seconds=seconds)) as webhook:
        assert await webhook.seconds_for(range(160)) < 10.2 * seconds


@pytest.mark.parametrize(("seconds", "files"), [(1, 100), (20, 400)])
async def test_the_full_speed_returns_once_the_receiver_keeps_up(autojump_clock, seconds, files):
    application = Application(seconds=seconds)
    application.refusal_for = lambda _: OverloadError("503") if trio.current_time() < 10 else None
    async with delivering_to(application) as webhook:
        await webhook.seconds_for(range(files))
    concurrencies = [each.concurrency for each in application.attempts if each.time >= 10]
    assert (concurrencies[:4], max(concurrencies)) == ([1, 1, 1, 1], 16)


async def test_a_receiver_that_rejects_surplus_requests_rarely_has_to(autojump_clock):
    application = Application()
    application.refusal_for = lambda _: OverloadError("429") if application.open_requests > 4 else None
    async with delivering_to(application) as webhook:
        assert await webhook.seconds_for(range(400)) < 2 * 400 / 4
    assert len(application.attempts) < 1.2 * 400


async def test_a_receiver_that_rejects_everything_gets_ten_requests_per_second(autojump_clock):
    application = Application()
    application.refusal_for = lambda _: OverloadError("429")
    async with delivering_to(application) as webhook:
        webhook.add(range(1000))
        await trio.sleep(15)
    assert len(application.attempts) < 20 + 15 * 10


@pytest.mark.parametrize("parallel", [1, 16])
@pytest.mark.parametrize(("asked", "pause"), [(30, 30), (3600, 60), (math.inf, 60)])
async def test_retry_after_pauses_all_files_for_at_most_a_minute(autojump_clock, parallel, asked, pause):
    application = Application()
    application.refusal_for = lambda _: OverloadError("429", asked) if trio.current_time() < 1 else None
    async with delivering_to(application, parallel) as webhook:
        webhook.add(["first"])
        await trio.sleep(0.1)
        await webhook.seconds_for(range(50))
    assert application.attempts[1].time == pytest.approx(pause, abs=0.01)


@pytest.mark.parametrize("bad_files", [1, 3])
@pytest.mark.parametrize("refusal", [DeliveryError("500"), OverloadError("503"), None], ids=["500", "503", "timeout"])
async def test_files_that_always_fail_hold_up_no_others(autojump_clock, refusal, bad_files):
    application = Application()
    application.refusal_for = lambda name: refusal if name.startswith("bad") else None
    application.seconds_for = lambda name: 100 if name.startswith("bad") else 1
    async with delivering_to(application) as webhook:
        webhook.add(f"bad-{number}" for number in range(bad_files))
        for _ in range(10):
            await trio.sleep(97)
            assert await webhook.seconds_for(["good"], stuck=bad_files) < 1.5
        assert await webhook.seconds_for(range(800), stuck=bad_files) < 2 * 800 / 16


@pytest.mark.parametrize("seed", range(20))
async def test_any_receiver_gets_each_files_events_in_order_and_the_pauses_that_it_asks_for(autojump_clock, seed):
    rng = Random(seed)
    parallel = rng.choice([1, 2, 16, 64])
    workers = rng.choice([1, 2, 8, 200])
    seconds = rng.choice([0.05, 1, 3, 12])
    capacity = rng.choice([1, 5, math.inf, math.inf])
    trouble_ends_at = rng.choice([0, 20, 300])
    pauses = []

    def refusal_for(_name):
        now = trio.current_time()
        if now < trouble_ends_at and rng.random() < 0.3:
            pause = rng.choice([0, 0, 2, 45, 3600])
            pauses.append((now + 0.002, now + min(pause, 60)))
            return OverloadError("503", pause) if pause else DeliveryError("500")
        return OverloadError("429") if application.open_requests > capacity else None

    application = Application(workers)
    application.refusal_for = refusal_for
    application.seconds_for = lambda _: seconds * rng.uniform(0.5, 1.5)
    names = [str(rng.randrange(150)) for _ in range(200)]
    async with delivering_to(application, parallel) as webhook:
        elapsed = await webhook.seconds_for(names)

    in_order = sorted((name, version) for version, name in enumerate(names, 1))
    assert sorted(application.accepted, key=lambda each: each[0]) == in_order
    assert max(each.concurrency for each in application.attempts) <= parallel
    times = [each.time for each in application.attempts]
    assert not [time for time in times for start, end in pauses if start < time < end]
    assert max(later - earlier for earlier, later in pairwise(times)) <= 60.001
    needed = len(names) * seconds / min(parallel, workers, capacity)
    recovery = 60 + 25 * seconds  # The last pause, and the round trips until the full speed.
    assert elapsed < trouble_ends_at + recovery + 2 * needed
