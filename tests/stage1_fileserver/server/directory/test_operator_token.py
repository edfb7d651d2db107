"""The token with which whoever can read a server's files signs in."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from fileserver.server.directory.operator_token import read_operator_token
from fileserver.server.directory.operator_token_writer import write_operator_token


def fill_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("os.fsync", fail)


@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_start_replaces_the_token_unless_the_disk_is_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = write_operator_token(tmp_path), write_operator_token(tmp_path)
    assert first != second
    fill_the_disk(monkeypatch)
    assert write_operator_token(tmp_path) == second
    assert read_operator_token(tmp_path) == second.decode()


@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_first_start_on_a_full_disk_has_no_token(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fill_the_disk(monkeypatch)
    assert (write_operator_token(tmp_path), read_operator_token(tmp_path)) == (b"", None)
