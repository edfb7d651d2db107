"""``get --delete`` when its cluster is replaced, rolled back or restored."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from signal import SIGCONT, SIGSTOP

import pytest

from fileserver import testing
from fileserver.client import Client, DataLossError
from fileserver.client.transfer import follow
from fileserver.client.transfer.remote import Remote
from fileserver.model.health.status import ServerStatus
from tests.support.processes import Process
from tests.support.programs import awaited, invoke

pytestmark = pytest.mark.full


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[testing.Cluster]:
    monkeypatch.chdir(tmp_path)
    with testing.cluster() as started:
        write(started, "old")
        yield started


@pytest.fixture
def follower(cluster: testing.Cluster) -> Iterator[Process]:
    """A follower of ``f/``, which appends the local names to ``seen`` after each pass."""
    with following(cluster) as process:
        names_with("old", process)
        yield process


@contextmanager
def following(cluster: testing.Cluster, *options: str) -> Iterator[Process]:
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", cluster.servers[0]]
    command += ["get", "f/", "out", "--follow", "--delete", *options, "--exec", "echo $(ls out) >> seen"]
    Path("seen").touch()
    with Path("errors").open("wb") as errors, Process(command, stderr=errors) as process:
        yield process
        process.terminate()


def write(cluster: testing.Cluster, *names: str) -> None:
    with Client(cluster.servers) as client:
        for name in names:
            client.write(f"f/{name}", name)


def names_with(name: str, follower: Process) -> set[str]:
    """Return the local names after the pass that has downloaded a file."""
    awaited(lambda: name in Path("seen").read_text().split(), follower)
    return set(Path("seen").read_text().splitlines()[-1].split())


@contextmanager
def paused(process: Process) -> Iterator[None]:
    process.send_signal(SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(SIGCONT)


def replace_disk(cluster: testing.Cluster, image: Path) -> None:
    cluster.stop()
    shutil.rmtree(cluster.directory / "server-1")
    shutil.copytree(image, cluster.directory / "server-1")
    cluster.restart()


def erase_disk(cluster: testing.Cluster) -> None:
    Path("empty").mkdir()
    replace_disk(cluster, Path("empty"))


def test_the_first_write_to_a_new_cluster_deletes_no_local_file(cluster: testing.Cluster, follower: Process) -> None:
    with paused(follower):
        erase_disk(cluster)
        write(cluster, "first")
    assert_stops(follower, {"old"})


def assert_stops(follower: Process, names: set[str]) -> None:
    assert follower.wait(60) == 2
    assert "another cluster" in Path("errors").read_text()
    assert {path.name for path in Path("out").iterdir()} == names


@pytest.mark.parametrize("later_writes", [1, 10], ids=["lower version", "reused versions"])
def test_a_rollback_deletes_no_local_file(cluster: testing.Cluster, follower: Process, later_writes: int) -> None:
    cluster.stop()
    shutil.copytree(cluster.directory / "server-1", "image")
    cluster.restart()
    write(cluster, "old", "old", "recent")
    names_with("recent", follower)
    with paused(follower):
        replace_disk(cluster, Path("image"))
        write(cluster, *["later"] * later_writes)
    assert names_with("later", follower) == {"old", "recent", "later"}
    assert Path("errors").read_text().count("have vanished without being deleted") == 1

    write(cluster, "recent", "third")
    names_with("third", follower)
    with Client(cluster.servers) as client:
        client.rename("f/recent", "f/moved")
    assert "recent" not in names_with("moved", follower), "a file that has reappeared can be deleted again"


def test_a_restored_cluster_stops_the_follower(cluster: testing.Cluster, follower: Process) -> None:
    assert invoke("fs", "--servers", cluster.servers[0], "backup", "saved").returncode == 0
    write(cluster, "recent")
    names_with("recent", follower)
    with paused(follower):
        erase_disk(cluster)
        assert invoke("fs", "--servers", cluster.servers[0], "restore", "saved").returncode == 0
        write(cluster, "later")
    assert_stops(follower, {"old", "recent"})


def require_attributes() -> None:
    try:
        os.setxattr(".", "user.probe", b"")
    except OSError:
        pytest.skip("the temporary directory has no extended attributes")


@pytest.mark.linux("extended attributes")
def test_a_follower_may_start_before_its_cluster_has_a_leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    require_attributes()
    with testing.cluster(3) as cluster:
        write(cluster, "old")
        with following(cluster) as first:
            names_with("old", first)
        with Client(cluster.servers) as client:
            client.rename("f/old", "f/renamed")
        cluster.kill()
        cluster.restart(1)
        check_status = Remote.check_status

        async def check_status_before_election(client: Remote) -> ServerStatus:
            status = await check_status(client)
            if status.cluster_id is None:
                cluster.restart(2)
            return status

        monkeypatch.setattr(Remote, "check_status", check_status_before_election)
        monkeypatch.setattr(follow, "_await_changes", lambda *_, **__: sys.exit(0))
        done = invoke("fs", "--servers", cluster.servers[0], "get", "f/", "out", "--follow", "--delete")
    assert done.returncode == 0, done.stderr
    assert [path.name for path in Path("out").iterdir()] == ["renamed"]


@pytest.mark.linux("extended attributes")
def test_a_restarted_follower_remembers_its_cluster(cluster: testing.Cluster) -> None:
    require_attributes()
    assert invoke("fs", "--servers", cluster.servers[0], "backup", "saved").returncode == 0
    write(cluster, "recent")
    with following(cluster) as first:
        names_with("recent", first)
    erase_disk(cluster)
    assert invoke("fs", "--servers", cluster.servers[0], "restore", "saved").returncode == 0
    write(cluster, "later")
    with following(cluster) as restarted:
        assert_stops(restarted, {"old", "recent"})
    with following(cluster, "--yes") as accepting:
        assert names_with("later", accepting) == {"old", "later"}

    with Client(cluster.servers) as client:
        client.rename("f/later", "f/renamed")
    with following(cluster) as restarted:
        assert names_with("renamed", restarted) == {"old", "renamed"}

    os.setxattr("out", "user.quintet.cluster", b"earlier")
    write(cluster, "added")
    with following(cluster) as losing_nothing:
        assert names_with("added", losing_nothing) == {"old", "renamed", "added"}


@pytest.mark.linux("extended attributes")
def test_a_single_pass_with_yes_lets_the_follower_start_again(cluster: testing.Cluster) -> None:
    require_attributes()
    Path("out").mkdir()
    os.setxattr("out", "user.quintet.cluster", b"earlier")
    get = ("fs", "--servers", cluster.servers[0], "get", "f/", "out")
    for options in [("--yes",), ("--delete", "--yes", "--dry-run")]:
        assert invoke(*get, *options).returncode == 0
        assert os.getxattr("out", "user.quintet.cluster") == b"earlier"
    assert invoke(*get, "--delete", "--yes").returncode == 0

    with Client(cluster.servers) as client:
        client.rename("f/old", "f/renamed")
    with following(cluster) as restarted:
        assert names_with("renamed", restarted) == {"renamed"}


@pytest.mark.linux("extended attributes")
def test_a_single_pass_keeps_the_last_copies_after_a_restore(cluster: testing.Cluster) -> None:
    require_attributes()
    fs = ("fs", "--servers", cluster.servers[0])
    get = (*fs, "get", "f/", "out", "--delete")
    assert invoke(*fs, "backup", "saved").returncode == 0
    assert invoke(*fs, "get", "f/", "unharmed", "--delete").returncode == 0
    write(cluster, "recent")
    assert invoke(*get).returncode == 0
    erase_disk(cluster)
    assert invoke(*fs, "restore", "saved").returncode == 0
    write(cluster, "later")

    for _ in range(2):
        refused = invoke(*get)
        assert (refused.returncode, b"another cluster" in refused.stderr) == (2, True)
        assert b"would ask" in invoke(*get, "--dry-run").stderr
    with Client(cluster.servers) as client, pytest.raises(DataLossError, match="out/recent"):
        client.get("f/", "out", delete=True)
    assert {path.name for path in Path("out").iterdir()} == {"old", "recent"}
    harmless = invoke(*fs, "get", "f/", "unharmed", "--delete")
    assert (harmless.returncode, harmless.stderr) == (0, b"")

    assert invoke(*get, "--yes").returncode == 0
    with Client(cluster.servers) as client:
        client.delete("f/old")
        assert client.get("f/", "out", delete=True).deleted == ["out/old"]


def test_no_kind_of_removal_is_mistaken_for_a_loss(cluster: testing.Cluster, follower: Process) -> None:
    write(cluster, "purged", "expired", "moved/a b", "deleted/a", "last")
    names_with("last", follower)
    with paused(follower), Client(cluster.servers) as client:
        client.touch("f/expired", 1)
        client.delete("f/purged")
        client.purge("f/purged")
        client.rename_all("f/moved/", "elsewhere/")
        client.delete_all("f/deleted/")
        awaited(lambda: not client.list("f/expired"), follower)
        client.rename("f/last", "f/renamed")
    assert names_with("renamed", follower) == {"old", "renamed"}
