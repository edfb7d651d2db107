"""The forecast of what retention rules will take."""

import pytest

from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.server.resources.growth_watch import CHECK_SECONDS, GrowthWatch
from fileserver.server.resources.memory_use import ROW_BYTES
from tests.support.store.commands import SECOND_US, delete, new_store, run, write
from tests.support.store.retention import SUSPENDED, keep, large, lifecycle, prune

DAY = 86_400
SESSION = b"x" * 1000
VERSION_BYTES = len(SESSION) + ROW_BYTES


class Server:
    def __init__(self, *rules):
        self.store = new_store()
        self.watch = GrowthWatch(self.store)
        self.clock_us = 0
        run(self.store, *rules)

    async def work(self, checks, writes=CHECK_SECONDS, seconds=CHECK_SECONDS, content=SESSION):
        """Overwrite a file before each check, by default once per second. Return the last forecasts."""
        for _ in range(checks):
            self.clock_us += seconds * SECOND_US
            run(self.store, write(b"other"), *[write(b"s/busy/a", content)] * writes, clock_us=self.clock_us)
            prune(self.store, self.clock_us)
            await self.watch.check(self.clock_us / SECOND_US)
        return self.watch.forecasts


@pytest.mark.parametrize(("days", "counted_days"), [(1, 1), (90, 30), (0, 30)])
async def test_steady_growth_counts_for_the_days_of_the_rule_but_at_most_30(days, counted_days):
    server = Server(keep(seconds=days * DAY))
    (forecast,) = await server.work(14)
    assert (forecast.prefix, forecast.busiest) == ("s/", "s/busy/")
    assert forecast.memory_bytes == pytest.approx(counted_days * DAY * VERSION_BYTES, rel=0.01)
    assert not await server.work(4, writes=0)


async def test_a_short_observation_counts_only_for_minutes():
    (forecast,) = await Server(keep()).work(6)
    assert forecast.memory_bytes == 600 * VERSION_BYTES


async def test_a_burst_doesnt_change_the_forecast():
    server = Server(keep())
    (before,) = await server.work(14, writes=1)
    for writes in [100] * 8 + [1] * 8:
        (forecast,) = await server.work(1, writes)
        assert forecast.json == before.json


async def test_a_nightly_job_counts_once_it_has_repeated():
    server = Server(keep())
    forecasts = []
    for _ in range(5):
        await server.work(1, writes=50, seconds=3600)
        forecasts.append(await server.work(23, writes=0, seconds=3600))
    assert not any(forecasts[:3])
    assert forecasts[-1][0].memory_bytes == pytest.approx(30 * 50 * VERSION_BYTES, rel=0.1)


async def test_a_rule_that_prunes_needs_more_only_if_the_rate_rises():
    server = Server(keep(seconds=300))
    assert sum(each.memory_bytes for each in await server.work(80)) < 10 * VERSION_BYTES
    (forecast,) = await server.work(20, writes=2 * CHECK_SECONDS)
    assert forecast.memory_bytes == pytest.approx(200 * VERSION_BYTES, rel=0.1)


async def test_a_limit_of_versions_bounds_the_forecast():
    (forecast,) = await Server(keep(versions=100)).work(14)
    assert forecast.memory_bytes == 31 * VERSION_BYTES


async def test_a_lifecycle_rule_bounds_the_forecast():
    (forecast,) = await Server(keep(), lifecycle(LifecycleRule("old", noncurrent_days=1))).work(14)
    assert forecast.memory_bytes == pytest.approx(2 * DAY * VERSION_BYTES, rel=0.01)


async def test_large_content_takes_disk_space():
    (forecast,) = await Server(keep()).work(14, writes=1, content=large(b"x"))
    assert forecast.disk_bytes > 100 * forecast.memory_bytes > 0


async def test_only_the_rule_in_force_is_named():
    server = Server(keep(b""), keep(b"other", state=SUSPENDED), keep(), keep(b"s/busy/"))
    assert [each.prefix for each in await server.work(14)] == ["s/busy/"]
    run(server.store, keep(b"s/busy/", state=SUSPENDED))
    assert not await server.work(1)


async def test_leaving_out_the_busy_folder_clears_the_forecast_at_once():
    server = Server(keep())
    run(server.store, write(b"s/quiet"), write(b"s/quiet"))
    assert await server.work(9, seconds=13 * 3600)
    run(server.store, keep(b"t/"))
    assert await server.work(1)
    run(server.store, keep(b"s/busy/", state=SUSPENDED))
    assert not await server.work(1)


async def test_a_limit_of_versions_doesnt_bound_files_with_ever_new_names():
    server = Server(keep(versions=1))
    for number in range(14):
        run(server.store, write(b"s/%d" % number, SESSION), delete(b"s/%d" % number))
        await server.work(1, writes=0)
    (forecast,) = server.watch.forecasts
    assert forecast.memory_bytes == pytest.approx(30 * DAY / CHECK_SECONDS * (VERSION_BYTES + ROW_BYTES), rel=0.01)


async def test_a_weekly_job_counts_once_it_has_repeated():
    server = Server(keep())
    for _ in range(4):
        assert not server.watch.forecasts
        await server.work(1, writes=50, seconds=DAY)
        await server.work(6, writes=0, seconds=DAY)
    (forecast,) = server.watch.forecasts
    assert forecast.memory_bytes == pytest.approx(30 / 7 * 50 * VERSION_BYTES, rel=0.15)
