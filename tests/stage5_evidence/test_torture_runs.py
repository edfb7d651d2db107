"""``bin/torture`` with real servers and real faults."""

from __future__ import annotations

import signal
import subprocess
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio

from lab.torture.network import namespaces
from tests.stage5_evidence.torturing import torture
from tests.support.clusters import eventually, program_command, program_environment
from tests.support.mounts import require_mounts

pytestmark = [pytest.mark.slow, pytest.mark.linux("/proc")]


def test_failovers_are_measured() -> None:
    output = torture("failover", "--times", "2")
    assert output.startswith("2 fail-overs: p50 ")
    assert "0 acknowledged ones lost" in output


def test_databases_on_two_mounts_survive_the_leader() -> None:
    require_mounts()
    output = torture("sqlite", "--minutes", "0.01", "--seed", "32")  # This seed kills the leader after 1.5 s.
    assert output.count("acknowledged commits, 0 missing, integrity ok") == 4


# ------------------------------------------------------------------------------------ cleaning up


IGNORING_SIGINT = ("sh", "-c", "trap '' INT; exec \"$@\"", "sh")
"""The first words of a command that scripts start in the background."""


@pytest.fixture
def running(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[subprocess.Popen[str]]:
    """Start a run."""
    with (tmp_path / "said").open("w+") as said:
        process = subprocess.Popen(
            [*getattr(request, "param", ()), *program_command("torture", "--minutes", "5", "--seed", "1")],
            env=program_environment(),
            stdout=said,
            stderr=said,
            text=True,
        )
        yield process
        process.kill()
        process.wait()


async def until_under_way(tmp_path: Path) -> None:
    async def look() -> bool:
        return "faults ..." in (tmp_path / "said").read_text()

    await eventually("the faults begin", look)


def children_of(outside: int) -> list[int]:
    """Return the processes of a run, which have its id in their environment."""
    wanted = f"{namespaces.INSIDE_VARIABLE}={outside}\0".encode()
    found = []
    for place in Path("/proc").iterdir():
        if place.name.isdigit():
            try:
                is_one = wanted in (place / "environ").read_bytes()
            except OSError:
                continue
            if is_one:
                found.append(int(place.name))
    return found


def places_of(outside: int) -> list[Path]:
    return list(Path(tempfile.gettempdir()).glob(f"quintet-torture-{outside}-*"))


async def until_all_gone(outside: int) -> None:
    async def look() -> bool:
        return not children_of(outside)

    await eventually("no process is left", look)


@pytest.mark.skipif(not namespaces.can_isolate(), reason="there are no namespaces here")
@pytest.mark.parametrize("running", [(), IGNORING_SIGINT], indirect=True, ids=["foreground", "background"])
async def test_a_run_that_is_terminated_leaves_nothing_behind(tmp_path: Path, running: subprocess.Popen[str]) -> None:
    await until_under_way(tmp_path)
    assert len(children_of(running.pid)) == 11, "five servers, their gateways and the program itself"
    assert places_of(running.pid)
    running.send_signal(signal.SIGTERM)
    status = await trio.to_thread.run_sync(running.wait)
    assert status == 130, (tmp_path / "said").read_text()
    assert children_of(running.pid) == []
    assert places_of(running.pid) == []


@pytest.mark.skipif(not namespaces.can_isolate(), reason="there are no namespaces here")
async def test_a_run_that_is_killed_leaves_a_directory_that_the_next_one_removes(
    tmp_path: Path, running: subprocess.Popen[str]
) -> None:
    await until_under_way(tmp_path)
    running.kill()
    await trio.to_thread.run_sync(running.wait)
    await until_all_gone(running.pid)
    (place,) = places_of(running.pid)
    run = partial(
        subprocess.run,
        program_command("torture", "--minutes", "0.05", "--faults", "kill", "--rate-min", "0", "--servers", "3"),
        env={**program_environment(), "COLUMNS": "500"},
        capture_output=True,
        text=True,
        check=False,
    )
    said = await trio.to_thread.run_sync(run)
    assert said.returncode == 0, said.stdout + said.stderr
    assert f"left over by a run that was killed, and removed: {place}" in said.stderr
    assert places_of(running.pid) == []
