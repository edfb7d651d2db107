"""Two small machines keep accepting writes while the third is dead or has a full disk, and it catches up afterwards."""

import os
import shutil
import time
from contextlib import ExitStack, suppress
from itertools import cycle, islice

import pytest

from tests.support.disks.ext4 import mounted_ext4
from tests.support.effort import effort
from tests.support.full_machines import hold_memory, numbered, report, write_until_refused
from tests.support.mounts import until
from tests.support.small_machines import MIB, small_cluster

pytestmark = [pytest.mark.linux("cgroups"), pytest.mark.timeout(effort(900, thorough=3600))]

SYSTEM_BYTES = 150 * MIB
FILES = 30_000
"""Their content doesn't fit into memory."""
OVERWRITES = int(os.environ.get("MINORITY_OVERWRITES", effort(15_000, thorough=500_000)))
CATCH_UP_SECONDS = 600


def move_to_own_disk(machine, stack):
    machine.kill()
    earlier = machine.directory.rename(machine.home / "earlier")
    machine.directory.mkdir()
    stack.enter_context(mounted_ext4(machine.directory, 2048 * MIB, machine.home / "image", options=()))
    shutil.copystat(earlier, machine.directory)
    shutil.chown(machine.directory, earlier.stat().st_uid, earlier.stat().st_gid)
    assert machine.run("cp", "-a", f"{earlier}/.", machine.directory).returncode == 0
    machine.start()


def take_free_space(path):
    with path.open("ab", buffering=0) as file, suppress(OSError):
        while True:
            file.write(bytes(MIB))


def has_everything(machine, leader):
    status, latest = machine.status(), leader.status()
    content = status.get("content", {})
    is_complete = content.get("missing_bytes") == content.get("unsaved_bytes") == 0
    return is_complete and status["state_hash"] == latest["state_hash"] and not status["disk_full"]


@pytest.mark.parametrize("failure", ["dead", "full disk"])
def test_two_of_three_keep_accepting_overwrites(failure):
    with small_cluster(3) as site, ExitStack() as disks:
        first, _, third = site.machines
        move_to_own_disk(third, disks)
        for machine in site.machines:
            hold_memory(machine, SYSTEM_BYTES)
        names = [*islice(numbered("docs"), FILES)]
        assert write_until_refused(site, first, names, 4096) == FILES
        assert site.fs(first, "leader", "--to", "3").returncode == 0

        if failure == "dead":
            third.kill()
        else:
            take_free_space(third.directory / "another-program")
        began = time.monotonic()
        assert write_until_refused(site, first, islice(cycle(names), OVERWRITES), 4096) == OVERWRITES
        report(f"{OVERWRITES:,} overwrites in {time.monotonic() - began:.0f} s", first)

        began = time.monotonic()
        if failure == "dead":
            third.start()
        else:
            (third.directory / "another-program").unlink()
        assert write_until_refused(site, first, names[:5000], 4096) == 5000
        until(lambda: has_everything(third, first), CATCH_UP_SECONDS)
        report(f"catching up in {time.monotonic() - began:.0f} s", third)
        assert site.fs(first, "health", "--wait", "1m").returncode == 0
        assert site.fs(first, "verify").returncode == 0
        assert [machine.group.oom_kills() for machine in site.machines] == [0, 0, 0]
