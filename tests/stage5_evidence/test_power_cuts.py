"""Short runs of ``bin/power_cuts``, and proof that it notices a disk that loses flushed data."""

import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from tests.stage5_evidence.power_cuts.disk.file_system import new_inode
from tests.stage5_evidence.power_cuts.disk.inodes import NOTHING, SECTOR_BYTES, Survival
from tests.stage5_evidence.power_cuts.failures import wait_until
from tests.stage5_evidence.power_cuts.file_systems import STRICT, obstacle
from tests.stage5_evidence.power_cuts.run import SCENARIOS
from tests.stage5_evidence.power_cuts.scenarios.serving import OLD_RELEASE
from tests.support.clusters import ROOT, program_environment

RUN_SECONDS = 260
ROUNDS = 3
HALF = Survival(names=0.5, data=0.5)

pytestmark = [pytest.mark.linux("namespaces"), pytest.mark.timeout(RUN_SECONDS + 30)]


def command(scenario, file_system, *options):
    """Return the command line of a run, or skip the test if this machine can't do it."""
    if reason := obstacle(file_system):
        pytest.skip(reason)
    program = [sys.executable, "-P", "-m", "tests.stage5_evidence.power_cuts"]
    return [*program, "--only", scenario, "--file-system", file_system, *map(str, options)]


def power_cuts(*arguments, status):
    """Run the program, check its exit status and its control, and return its output."""
    run = subprocess.run(
        command(*arguments), env=program_environment(), capture_output=True, text=True, check=False, timeout=RUN_SECONDS
    )
    assert run.returncode == status, f"{run.stdout}\n{run.stderr[-3000:]}"
    assert "unflushed changes were lost, and flushed ones kept" in run.stdout
    return run.stdout


def has_old_release():
    lookup = ["git", "-C", ROOT, "cat-file", "-e", OLD_RELEASE]
    return subprocess.run(lookup, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize(
    ("scenario", "file_system"),
    [
        *((scenario, STRICT) for scenario in SCENARIOS),
        *((scenario, "ext4") for scenario in ("one-server", "three-servers", "init", "backup-series", "get")),
        ("one-server", "xfs"),
        ("get", "xfs"),
    ],
)
def test_a_power_cut_loses_nothing_that_was_acknowledged(scenario, file_system):
    if scenario == "upgrade" and not has_old_release():
        pytest.skip(f"this checkout lacks the commit {OLD_RELEASE}; run git fetch --unshallow")
    output = power_cuts(scenario, file_system, "--rounds", ROUNDS, status=0)
    assert f"{scenario} on {file_system}: " in output


@pytest.mark.parametrize(
    ("scenario", "file_system", "ignored"),
    [
        ("one-server", STRICT, "files"),
        ("one-server", STRICT, "directories"),
        ("one-server", "ext4", "files"),
        ("init", STRICT, "directories"),
        ("backup-series", STRICT, "directories"),
        ("backup-file", STRICT, "files"),
        ("get", STRICT, "files"),
    ],
)
def test_a_disk_that_ignores_flushes_fails_the_run(scenario, file_system, ignored):
    output = power_cuts(scenario, file_system, "--rounds", 1, "--sabotage", ignored, status=1)
    assert "FAILED" in output
    assert "cut 1 came at change" in output


def test_a_run_that_is_killed_leaves_no_process_or_mount():
    arguments = command("one-server", "ext4", "--rounds", 1000)
    with subprocess.Popen(arguments, env=program_environment(), stdout=subprocess.PIPE) as run:
        try:
            assert run.stdout.readline().startswith(b"control on ext4")
            (first_process,) = Path(f"/proc/{run.pid}/task/{run.pid}/children").read_text().split()
            # The first process has mounted a /proc that lists its namespace: itself, the disk, and the programs.
            inside = Path(f"/proc/{first_process}/root/proc")
            wait_until("a server runs", lambda: len(list(inside.glob("[0-9]*"))) > 4)
            assert "power-cuts" in (inside / "1/mounts").read_text()
        finally:
            run.kill()

    def has_exited():
        """The first process of a namespace is the last to exit."""
        try:
            return "State:\tZ" in Path(f"/proc/{first_process}/status").read_text()
        except (FileNotFoundError, ProcessLookupError):
            return True

    wait_until("all processes have exited", has_exited)
    assert "power-cuts" not in Path("/proc/mounts").read_text()


def test_flushing_a_file_does_not_save_its_name():
    directory = new_inode(0o40755)
    file = new_inode(0o100644)
    directory.change_names({b"a": file})
    file.write(0, b"content")
    file.flush()
    assert directory.after_power_cut(NOTHING, Random(0)).children == {}
    directory.flush()
    assert directory.after_power_cut(NOTHING, Random(0)).children[b"a"].read(0, 100) == b"content"


def test_an_unflushed_write_is_torn_between_sectors():
    file = new_inode(0o100644)
    file.write(0, b"o" * 2 * SECTOR_BYTES)
    file.flush()
    file.write(0, b"n" * 2 * SECTOR_BYTES)
    found = {file.after_power_cut(HALF, Random(seed)).read(0, 4096) for seed in range(200)}
    sectors = b"o" * SECTOR_BYTES, b"n" * SECTOR_BYTES
    assert found == {first + second for first in sectors for second in sectors}


def test_only_unrelated_changes_of_names_are_reordered():
    directory = new_inode(0o40755)
    file = new_inode(0o100644)
    directory.change_names({b"new": file})
    directory.change_names({b"new": None, b"final": file})
    directory.change_names({b"other": new_inode(0o100644)})
    found = {tuple(sorted(directory.after_power_cut(HALF, Random(seed)).children)) for seed in range(200)}
    assert found == {(*names, *other) for names in ((), (b"new",), (b"final",)) for other in ((), (b"other",))}
