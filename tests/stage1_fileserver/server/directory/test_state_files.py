"""Small state files reveal any damage, stay readable for earlier releases, and are restored from memory."""

from __future__ import annotations

import errno
import json
import os
from pathlib import Path

import pytest

from fileserver.host.state_format import content_of, with_checksum
from fileserver.server.directory import identity, state_check, state_files
from fileserver.server.directory.operator_token import read_operator_token
from fileserver.server.directory.operator_token_writer import write_operator_token

CLUSTER_ID = 3771234567890123456


def refuse(_descriptor: int) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


def test_every_flipped_bit_and_every_truncation_is_noticed(tmp_path: Path) -> None:
    identity.write_cluster_id(tmp_path, CLUSTER_ID)
    assert (identity.read_cluster_id(tmp_path), state_check.find_damage(tmp_path)) == (CLUSTER_ID, [])
    path = tmp_path / identity.CLUSTER_ID_NAME
    data = path.read_bytes()
    flipped = [(int.from_bytes(data) ^ 1 << bit).to_bytes(len(data)) for bit in range(8 * len(data))]
    truncated = [data[:size] for size in range(len(data))]
    for damaged in flipped + truncated:
        path.write_bytes(damaged)
        assert state_files.read(path) is None
        assert identity.read_cluster_id(tmp_path) == 0
        assert [damage.path for damage in state_check.find_damage(tmp_path)] == [path]


def test_the_parsers_of_earlier_releases_skip_the_checksum() -> None:
    assert with_checksum(b"123\n").decode("ascii").strip() == "123"
    assert json.loads(with_checksum(b'{"index": 1}\n')) == {"index": 1}
    assert [line.split() for line in with_checksum(b"7 1\n9 2\n").splitlines()] == [[b"7", b"1"], [b"9", b"2"]]


def test_a_file_of_an_earlier_release_is_read_and_gets_a_checksum(tmp_path: Path) -> None:
    path = tmp_path / "drills"
    path.write_bytes(b"7 1\n")
    assert state_files.read(path) == b"7 1\n"
    with state_files.remembering(tmp_path):
        state_check.adopt(tmp_path)
        assert state_check.scrub(tmp_path) == []
    assert path.read_bytes() != content_of(path.read_bytes()) == b"7 1\n"


def test_a_cluster_id_without_a_checksum_is_not_taken_on_trust(tmp_path: Path) -> None:
    (tmp_path / identity.CLUSTER_ID_NAME).write_text(f"{CLUSTER_ID}\n")
    with state_files.remembering(tmp_path):
        state_check.adopt(tmp_path)
    assert identity.read_cluster_id(tmp_path) == 0


@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_full_disk_postpones_a_repair_and_is_no_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with state_files.remembering(tmp_path):
        state_files.write(tmp_path / "drills", "7 1\n")
        token = write_operator_token(tmp_path)
        (tmp_path / "operator-token").unlink()
        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", refuse)
            with pytest.raises(OSError, match="No space"):
                state_files.write(tmp_path / "drills", "9 2\n")
            assert [(it.path.name, it.is_repaired) for it in state_check.scrub(tmp_path)] == [("operator-token", False)]
        assert [it.is_repaired for it in state_check.scrub(tmp_path)] == [True]
    assert state_files.read(tmp_path / "drills") == b"7 1\n"
    assert read_operator_token(tmp_path) == token.decode()
    assert (tmp_path / "operator-token").stat().st_mode & 0o077 == 0


@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_truncated_token_is_not_accepted_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_operator_token(tmp_path)
    os.truncate(tmp_path / "operator-token", 1)
    monkeypatch.setattr(os, "fsync", refuse)
    assert write_operator_token(tmp_path) == b""


@pytest.mark.parametrize(("failures", "is_kept"), [(1, True), (2, False)])
def test_only_a_repeated_read_error_is_damage(tmp_path: Path, monkeypatch, failures: int, *, is_kept: bool) -> None:
    identity.write_cluster_id(tmp_path, CLUSTER_ID)
    mark = tmp_path / identity.CLUSTER_ID_NAME
    errors = [OSError(errno.EIO, "Input/output error")] * failures
    read_bytes = Path.read_bytes

    def read_or_fail(path: Path) -> bytes:
        if path == mark and errors:
            raise errors.pop()
        return read_bytes(path)

    monkeypatch.setattr(Path, "read_bytes", read_or_fail)
    state_check.remove_damaged(tmp_path)
    assert mark.exists() == is_kept
