"""Warnings, refusals and recovery while another program takes the memory of a machine with 512 MiB."""

import subprocess
import sys

import pytest

from fileserver.client import NotAppliedError
from tests.support.mounts import until
from tests.support.small_machines import MIB, small_cluster

pytestmark = [pytest.mark.slow, pytest.mark.linux("cgroups"), pytest.mark.timeout(280)]

BALLAST = """
import sys
for line in sys.stdin:
    held = None
    held = b"x" * int(line)
    print(flush=True)
"""
LARGE = bytes(range(256)) * 4000


class Ballast:
    """A program that takes as much memory as it is told."""

    def __init__(self, machine):
        self._machine = machine
        self._process = machine.spawn(sys.executable, "-c", BALLAST, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._held_bytes = 0
        self._hold(0)

    def _hold(self, size_bytes):
        self._held_bytes = size_bytes
        self._process.stdin.write(b"%d\n" % size_bytes)
        self._process.stdin.flush()
        self._process.stdout.readline()

    def leave_free(self, mebibytes):
        def free_bytes():
            return self._machine.status()["memory"]["free_bytes"]

        # The status lags behind the kernel, so the target is computed from the kernel's figure.
        unused_bytes = 512 * MIB - self._machine.used_bytes()
        self._hold(self._held_bytes + unused_bytes - mebibytes * MIB)
        until(lambda: abs(free_bytes() - mebibytes * MIB) < 16 * MIB)


def problems_of(machine):
    return {each["kind"]: each for each in machine.status()["problems"] if each["kind"].startswith("memory")}


def is_refused(action):
    try:
        action()
    except NotAppliedError as error:
        return "memory" in str(error)
    return False


@pytest.mark.parametrize(("count", "short", "entry"), [(1, 0, 0), (3, 1, 2)], ids=["alone", "another server"])
def test_a_warning_comes_first_and_kept_versions_come_back_while_writes_are_refused(count, short, entry):
    with small_cluster(count) as site, site.admin(site.machines[entry]) as files:
        machine = site.machines[short]
        assert site.fs(machine, "keep", "docs/", "--days", "7").returncode == 0
        for number in range(20):
            version = files.write(f"docs/{number}", b"text")
        assert not problems_of(machine)

        ballast = Ballast(machine)
        ballast.leave_free(160)
        warning = problems_of(machine)["memory_nearly_full"]
        assert "(in use: other programs " in warning["message"]
        assert warning["advice"].startswith("Stop other programs")
        assert site.fs(machine, "health").returncode == 0

        ballast.leave_free(96)
        until(lambda: is_refused(lambda: files.write("note", b"")))
        assert files.delete_all("docs/") == 20
        assert files.undo("docs/", version + 1) == 20
        assert files.delete_all("docs/") == 20
        assert files.revert_all("docs/", version) == 20

        ballast.leave_free(20)
        until(lambda: is_refused(lambda: files.revert("docs/19", version)))

        ballast.leave_free(300)
        until(lambda: not is_refused(lambda: files.write("note", b"")))


def test_a_backup_is_restored_while_writes_are_refused(tmp_path):
    with small_cluster() as site, site.admin(site.machines[0]) as files:
        files.write("small", b"text")
        files.write("large", LARGE)
        assert site.fs(site.machines[0], "backup", tmp_path / "backup").returncode == 0
    with small_cluster() as site:
        (machine,) = site.machines
        Ballast(machine).leave_free(100)
        assert "memory_full" in problems_of(machine)
        restored = site.fs(machine, "restore", tmp_path / "backup")
        assert restored.returncode == 0, restored.stderr
        assert machine.status()["bytes"] == len(LARGE) + 4


def test_a_new_cluster_on_a_small_machine_has_a_smaller_history():
    with small_cluster(2) as site:
        for machine in site.machines:
            assert '"history_bytes": 16777216' in (machine.directory / "cluster.json").read_text()
