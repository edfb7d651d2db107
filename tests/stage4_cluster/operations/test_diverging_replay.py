"""A server that restarts with a build that executes its log differently."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.clusters import (
    END_SECONDS,
    QUICK_ELECTIONS,
    ROOT,
    MakeCluster,
    ProcessCluster,
    noise,
    program_command,
    program_environment,
)
from tests.support.line_client import connected

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def changed_build(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Copy the code, and add a check that refuses to write the file ``frozen``."""
    checkout = tmp_path_factory.mktemp("changed")
    for package in ("fileserver", "raftnode", "statemachine"):
        shutil.copytree(ROOT / package, checkout / package)

    def insert(module: str, before: str, lines: str) -> None:
        path = checkout / "fileserver/store/commands" / module
        source = path.read_text()
        assert before in source
        path.write_text(source.replace(before, lines + before, 1))

    refusal = """\
        if any(effect.name == b"frozen" for effect in effects):
            from fileserver.model.errors import DENIED
            raise Refused(DENIED)
"""
    insert("commit.py", "        # Nothing may be refused", refusal)
    insert("shortcut.py", "    if state.unfinished_import", '    if b"frozen" in names: return None\n')
    return checkout


def data_of(cluster: ProcessCluster) -> dict[Path, bytes]:
    patterns = ("log-*.seg", "*.snap", "content/*.blob", "last-state")
    return {path: path.read_bytes() for pattern in patterns for path in cluster.place(1).glob(pattern)}


async def test_a_diverging_build_is_refused_and_the_previous_one_has_everything(
    make_cluster: MakeCluster, changed_build: Path
) -> None:
    cluster = make_cluster(1, snapshot_log_bytes=1 << 20, **QUICK_ELECTIONS)
    await cluster.start()
    contents = {"large": noise(0, 200_000), "frozen": b"peas"}
    # This is more than a starting server keeps in memory.
    contents |= {f"small-{number}": noise(number, 20_000) for number in range(20)}
    async with connected(cluster.port(1)) as client:
        versions = {name: await client.write(name, content) for name, content in contents.items()}
    await cluster.stop(1)
    before = data_of(cluster)

    start = ("--config", cluster.config_file, "--id", "1", "--dir", cluster.directory)
    for arguments in (start, start, ("check", cluster.place(1)), ("recover", "--yes", cluster.place(1))):
        refused = run_with(changed_build, *arguments)
        output = refused.stdout + refused.stderr
        assert refused.returncode == 1, output
        assert "replays the log differently" in output
        assert "go back to" in output
        assert " away" not in output
        assert "Traceback" not in output
        assert before.items() <= data_of(cluster).items()

    await cluster.start()
    async with connected(cluster.port(1)) as client:
        for name, content in contents.items():
            file = await client.read(name)
            assert file is not None
            assert file.content == content
            assert file.version == versions[name]


def run_with(checkout: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = program_command("fileserver", *arguments)
    environment = program_environment(checkout)
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False, timeout=END_SECONDS)


async def test_a_build_with_the_same_result_starts_even_if_the_record_is_stale(
    make_cluster: MakeCluster, changed_build: Path
) -> None:
    cluster = make_cluster(1, snapshot_log_bytes=1 << 20, **QUICK_ELECTIONS)

    async def start_and_write() -> None:
        await cluster.start()
        async with connected(cluster.port(1)) as client:
            for number in range(25):
                await client.write(f"file-{number}", noise(number, 20_000))

    await start_and_write()
    await cluster.stop(1)
    cluster.checkout = changed_build
    for _ in range(3):  # The log grows beyond the record, until a snapshot covers it.
        await start_and_write()
        cluster.kill(1)
    assert "checking that this build replays" in cluster.log(1)

    assert run_with(changed_build, "recover", "--yes", cluster.place(1)).returncode == 0
    await start_and_write()
