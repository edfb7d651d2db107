"""Incidents on a cluster with a past. One command, without signing in, has to name the cause of each."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from fileserver import __version__
from lab.torture.preload import Controls, build_library
from tests.support.aged_cluster import REFILLED, RESTARTED, SERVERS, UPGRADED, AgedCluster
from tests.support.clusters import ROOT, Mount, eventually
from tests.support.forks import NOT_FORKED
from tests.support.incidents import fill_disk_with_kept_versions, leave_small_disk, restart

pytestmark = [pytest.mark.slow, pytest.mark.timeout(280)]


@pytest.fixture
def clock(tmp_path: Path) -> Iterator[Controls]:
    if (library := build_library(tmp_path)) is None:
        pytest.skip("gcc isn't installed")
    with closing(Controls(library, tmp_path / "clock")) as controls:
        yield controls


async def until_health_says(aged: AgedCluster, text: str, exit_status: int) -> str:
    async def says() -> str | None:
        done = aged.run(UPGRADED, "fs health")
        return done.stdout if text in done.stdout and done.returncode == exit_status else None

    return await eventually(f"health says {text!r}", says)


async def until_all_is_well(aged: AgedCluster) -> None:
    async def is_well() -> bool:
        return aged.run(UPGRADED, "fs health").stdout == "the cluster is healthy, with servers 2, 3, 4\n"

    await eventually("no problem is left", is_well)


async def test_one_clock_is_an_hour_off(aged: AgedCluster, clock: Controls) -> None:
    await restart(aged, RESTARTED, NOT_FORKED | clock.environment())
    clock.set_clock(3600 * 10**6)
    shown = await until_health_says(aged, f"the clock of server {RESTARTED} is 3,600 s ahead", 0)
    assert shown.count("the clock of") == 1
    clock.set_clock(0)
    await until_all_is_well(aged)


async def test_backups_have_stopped(aged: AgedCluster) -> None:
    """One server expects a backup every second."""
    aged.fs(UPGRADED, "backup last-backup")
    await until_all_is_well(aged)
    aged.config_file.write_text(json.dumps(json.loads(aged.config_file.read_text()) | {"backup_age_max": 1}))
    await restart(aged, RESTARTED)
    assert "Read the log of the backup job" in await until_health_says(aged, "is more than 1 second old", 0)
    aged.configure(1, 2, 3)
    await restart(aged, RESTARTED)
    await until_all_is_well(aged)


async def test_kept_versions_fill_the_disk(mount: Mount, aged: AgedCluster, tmp_path: Path) -> None:
    await fill_disk_with_kept_versions(aged, mount, tmp_path / "small")
    await until_health_says(aged, f"the disk of server {RESTARTED} is full, and kept versions take more than", 4)
    assert aged.run(UPGRADED, f"fs health --without {UPGRADED}").returncode == 4

    header, *rows = (line.split() for line in aged.fs(UPGRADED, "status --disk").splitlines()[-4:])
    parts = {row[0]: dict(zip(header, row, strict=True)) for row in rows}
    assert parts[str(UPGRADED)]["kept"] == "117M"
    assert int(parts[str(RESTARTED)]["kept"].removesuffix("M")) > 96 // 2

    aged.fs(UPGRADED, "keep shop/catalogue* --days 30 --lock")
    assert "keep PREFIX --unlock" in await until_health_says(aged, "is full, and locked retention holds", 4)
    aged.fs(UPGRADED, "--user operator keep shop/catalogue --unlock")
    aged.fs(UPGRADED, "purge shop/catalogue")
    aged.fs(UPGRADED, "keep shop/catalogue --off")
    await until_all_is_well(aged)
    await leave_small_disk(aged)


async def test_one_server_was_left_on_the_old_release(previous_release: Path, tmp_path: Path) -> None:
    with closing(AgedCluster(tmp_path)) as aged:
        await aged.age_until_upgrade(previous_release)
        assert "warning" not in aged.fs(UPGRADED, "health --wait 50s")
        aged.checkout = ROOT
        for server in (UPGRADED, RESTARTED):
            await restart(aged, server)
        for server in SERVERS.values():
            assert aged.fs(server, "health --wait 50s").count(f"an older release runs on server {REFILLED}.") == 1
        header, *rows = (line.split() for line in aged.fs(REFILLED, "status").splitlines()[:4])
        assert header[-3:] == ["release", "free_disk", "free_memory"]
        assert [row[-3] for row in rows] == [__version__, __version__, "0.13.0"]
        assert "-" not in rows[-1][-2:]
        await restart(aged, REFILLED)
        await until_all_is_well(aged)
