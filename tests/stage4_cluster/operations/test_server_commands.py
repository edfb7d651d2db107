"""``bin/fileserver check`` and ``recover``, with the files of a cluster of three servers."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from fileserver.server.directory import identity
from raftnode.storage.filesystem import OsFileSystem
from tests.support.ports import free_cluster
from tests.support.programs import invoke, one_line
from tests.support.released_data import ARCHIVES, unpack

pytestmark = pytest.mark.quick


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Directories that the servers of an early version have left."""
    unpack(ARCHIVES[0], tmp_path)
    return tmp_path


def check(*arguments: str | Path) -> tuple[int, str]:
    """Return the exit status and what the program says."""
    done = invoke("fileserver", *arguments)
    return done.returncode, (done.stdout + done.stderr).decode()


def contents_of(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "lock"}


def overwrite(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(b"damaged!")


def test_a_check_shows_which_server_knows_most_and_changes_nothing(data: Path) -> None:
    before = contents_of(data)
    status, said = check("check", data)
    assert status == 0
    assert said.splitlines() == [
        f"{data}/server-1: intact; files: 51, last version 76, last entry 128 of term 2",
        f"{data}/server-2: intact; files: 51, last version 76, last entry 128 of term 2",
        f"{data}/server-3: intact; files: 51, last version 76, last entry 126 of term 1",
    ]
    assert contents_of(data) == before
    one = 0, f"{said.splitlines()[1]}\n"
    place = data / "server-2"
    assert check("check", place) == check("check", "--dir", place) == check("--dir", place, "check") == one


def test_a_check_names_the_damage_and_what_to_do(data: Path) -> None:
    segment = max((data / "server-1").glob("*.seg"))
    overwrite(segment, 20)
    (snapshot,) = (data / "server-2").glob("*.snap")
    overwrite(snapshot, snapshot.stat().st_size // 2)
    for path in (data / "server-3").glob("*.seg"):
        path.unlink()
    status, said = check("check", data)
    assert status == 1
    assert f"server-1: DAMAGED\n  {segment} is damaged at offset" in said
    assert f"{snapshot} is damaged at offset" in said
    assert "server-3: DAMAGED" in said
    assert "there are snapshots, but no log" in said
    assert "Just start it. The server gets these changes from the others" in said
    assert "directory away" not in said


def test_a_damaged_snapshot_that_isn_t_needed_is_replaced(data: Path) -> None:
    """The log of this server still has all entries."""
    place = data / "server-1"
    (snapshot,) = place.glob("*.snap")
    overwrite(snapshot, snapshot.stat().st_size // 2)
    status, said = check("check", place)
    assert status == 1
    assert "one snapshot is DAMAGED; files: 51, last version 76" in said
    assert f"{snapshot} is damaged at offset" in said
    assert "just start the server" in said


def test_an_incomplete_last_record_is_no_damage(data: Path) -> None:
    place = data / "server-1"
    segment = max(place.glob("*.seg"))
    end = len(segment.read_bytes().rstrip(b"\0"))
    overwrite(segment, end - 20)
    status, said = check("check", place)
    assert status == 0
    assert "ends with an incomplete record, as after a crash" in said


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (("check",), "name the directory of a server, such as data/server-3"),
        (("check", "missing"), "missing: there is no such directory"),
        (("check", "tests"), "tests has no files of a server"),
        (("recover", "--yes", "tests"), "tests has no files of a server"),
    ],
)
def test_other_directories_are_refused(arguments: tuple[str, ...], why: str) -> None:
    status, said = check(*arguments)
    assert status == 2
    assert why in said


def test_running_servers_are_left_alone(data: Path) -> None:
    filesystem = OsFileSystem()
    lock = filesystem.lock(data / "server-2" / "lock")
    try:
        for command in ("check", "recover"):
            status, said = check(command, data / "server-2")
            assert status == 2
            assert f"a server runs in {data}/server-2: stop it first" in said
    finally:
        filesystem.close(lock)


def test_a_new_cluster_has_one_member_and_skips_versions(data: Path) -> None:
    place = data / "server-2"
    old_id = int((place / "birth-mark").read_text())
    status, said = check("recover", "--yes", "--config", data / "cluster.json", place)
    assert status == 0
    assert "Changes that only other servers have will be lost" in said
    assert "that user or secret works again" in said
    next_version = int(re.search(r"server 2 is a cluster of its own now; files: 51, next version (\d+)", said)[1])
    assert 1000000000077 <= next_version < 2**53
    assert f"first move these away, which belong to the old cluster: {data}/server-1, {data}/server-3\n" in said
    assert check("check", place)[1] == (
        f"{place}: intact; files: 51, last version {next_version - 1}, last entry 129 of term 3\n"
    )
    members = json.loads((place / "members.json").read_text())
    assert [server["id"] for server in members["voters"]] == [2]
    assert identity.read_cluster_id(place) not in (0, old_id)


def test_the_new_cluster_does_not_wait_for_servers_of_the_old_one(data: Path) -> None:
    place = data / "server-1"
    assert check("recover", "--yes", "--config", data / "cluster.json", place)[0] == 0
    port = free_cluster(3).servers[0].client.port
    done = invoke("start_cluster", "--dir", data, "--nodes", "3", "--port", str(port))
    assert done.returncode == 2
    assert one_line(done).startswith(f"{data}/server-2, {data}/server-3: data of another cluster than in {place}; move")


def test_a_new_cluster_is_only_made_when_the_user_agrees(data: Path) -> None:
    before = contents_of(data)
    arguments = "recover", "--config", data / "cluster.json", data / "server-2"
    assert invoke("fileserver", *arguments, content=b"y\n").returncode == 2, "piped input is no answer"
    status, said = check("recover", "--yes", data)
    assert status == 2
    assert f"{data} has the files of 3 servers: name one of them" in said
    status, said = check("recover", "--yes", data / "server-2")
    assert status == 2
    assert "without addresses: add --config cluster.json" in said
    assert contents_of(data) == before


def test_a_removed_server_is_not_recovered(data: Path) -> None:
    assert check("recover", "--yes", "--config", data / "cluster.json", data / "server-1")[0] == 0
    (data / "server-2/members.json").write_bytes((data / "server-1/members.json").read_bytes())
    status, said = check("recover", "--yes", data / "server-2")
    assert status == 2
    assert "server 2 isn't a member of its cluster, which has server 1: use the directory of a member" in said
