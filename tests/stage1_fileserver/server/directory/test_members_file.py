"""A server remembers the members of its cluster, whatever the configuration says later."""

from __future__ import annotations

import errno
import json
import os
from pathlib import Path

import attrs
import pytest

from fileserver.config import ConfigError, local_cluster
from fileserver.server.backend.members import configuration_of
from fileserver.server.directory import members_file, state_check
from fileserver.server.directory.member_watch import with_addresses
from fileserver.server.directory.members_file import Members, first_members
from raftnode.storage.errors import DiskFailed

FIVE = local_cluster(nodes=5, host="127.0.0.1", port=8080)
THREE = attrs.evolve(FIVE, servers=FIVE.servers[:3])
MEMBERS = Members(configuration_of(FIVE.servers[:4], FIVE.servers[4:]), index=12)


def test_the_members_are_read_as_they_were_written(tmp_path: Path) -> None:
    assert members_file.read(tmp_path, FIVE) is None
    members_file.write(tmp_path, MEMBERS)
    assert members_file.read(tmp_path, THREE) == MEMBERS


def test_a_new_server_begins_with_the_servers_of_the_configuration() -> None:
    assert first_members(None, THREE) == Members(configuration_of(THREE.servers))


def test_a_server_that_knows_the_members_takes_only_addresses_from_the_configuration() -> None:
    moved = local_cluster(nodes=3, host="127.0.0.1", port=9000)
    present = first_members(MEMBERS, moved)
    assert present == Members(configuration_of([*moved.servers, FIVE.servers[3]], FIVE.servers[4:]), index=12)


def test_members_with_an_address_twice_are_no_damage(tmp_path: Path) -> None:
    """A leader of release 0.5.0 logs such members while two servers swap their addresses."""
    first, second = FIVE.servers[:2]
    members = Members(configuration_of([first, attrs.evolve(second, peer=first.peer)]), index=3)
    members_file.write(tmp_path, members)
    assert members_file.read(tmp_path, FIVE) == members


@pytest.mark.parametrize(
    ("said", "logged"),
    [
        ({1: 4}, (4, 2, 3)),
        ({1: 2, 2: 1}, (2, 1, 3)),
        ({1: 2, 3: 5}, (1, 2, 5)),
        ({1: 2, 2: 3}, (1, 2, 3)),
        ({1: 2, 2: 3, 3: 4}, (2, 3, 4)),
    ],
)
def test_a_server_gets_the_address_of_another_once_that_has_moved(said, logged) -> None:
    places = configuration_of(FIVE.servers).addresses
    corrected = with_addresses(configuration_of(THREE.servers), {each: places[place] for each, place in said.items()})
    assert corrected.addresses == {each: places[place] for each, place in enumerate(logged, 1)}


def test_the_ids_that_early_versions_wrote_must_be_those_of_the_configuration(tmp_path: Path) -> None:
    (tmp_path / members_file.MEMBERS_NAME).write_text("[1, 2, 3, 4, 5]\n")
    assert members_file.read(tmp_path, FIVE) == Members(configuration_of(FIVE.servers))
    with pytest.raises(ConfigError) as caught:
        members_file.read(tmp_path, THREE)
    assert str(caught.value) == (
        f"servers: the configuration names 1, 2, 3, but the data in {tmp_path} belongs to a cluster of "
        "1, 2, 3, 4, 5: name exactly these (addresses may change), or use another directory"
    )


@pytest.mark.parametrize("text", ["", "{}", "7", '{"index": 1, "voters": [7], "learners": []}', "\0\0\0"])
def test_a_damaged_file_is_reported_and_counts_as_missing(tmp_path: Path, text: str) -> None:
    (tmp_path / members_file.MEMBERS_NAME).write_text(text)
    assert [damage.path.name for damage in state_check.find_damage(tmp_path)] == [members_file.MEMBERS_NAME]
    assert members_file.read(tmp_path, FIVE) is None


def refusing(number: int) -> object:
    def refuse(_descriptor: int) -> None:
        raise OSError(number, os.strerror(number))

    return refuse


@pytest.mark.usefixtures("flushes_with_fsync")
def test_on_a_full_disk_the_file_stays_as_it_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    members_file.write(tmp_path, MEMBERS)
    monkeypatch.setattr(os, "fsync", refusing(errno.ENOSPC))
    members_file.write(tmp_path, attrs.evolve(MEMBERS, index=13))
    assert json.loads((tmp_path / members_file.MEMBERS_NAME).read_text())["index"] == 12


@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_failing_disk_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", refusing(errno.EIO))
    with pytest.raises(DiskFailed, match=r"members\.json: Input/output error"):
        members_file.write(tmp_path, MEMBERS)


def test_too_many_open_files_are_no_failure_of_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", refuse)
        with pytest.raises(OSError, match="Too many open files"):
            members_file.write(tmp_path, MEMBERS)


def test_each_file_is_restored_from_the_other_whatever_the_configuration_says(tmp_path: Path) -> None:
    members_file.write_missing(tmp_path, FIVE)
    for name in 2 * members_file.NAMES:
        (tmp_path / name).unlink()
        assert members_file.read(tmp_path, THREE) == Members(configuration_of(FIVE.servers))
        members_file.write_missing(tmp_path, THREE)
