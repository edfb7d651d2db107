"""A backup finds out at once what a restore would refuse."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from fileserver.backup.archive import BadBackup
from fileserver.backup.restoring import check
from fileserver.client import Client
from fileserver.config import Address
from tests.support.backups.round_trips import backup
from tests.support.programs import invoke
from tests.support.standalone import standalone_server


@pytest.fixture
def address(monkeypatch: pytest.MonkeyPatch) -> Iterator[Address]:
    monkeypatch.setattr("fileserver.backup.checks.ALL_SETTINGS_BYTES_MAX", 600)
    with standalone_server() as address:
        yield address


@pytest.mark.full
@pytest.mark.parametrize("is_series", [False, True])
def test_a_backup_with_too_many_settings_fails_and_displaces_no_other(
    address: Address, tmp_path: Path, is_series: bool
) -> None:
    def fs(*arguments: str | Path) -> CompletedProcess[bytes]:
        return invoke("fs", "--servers", str(address), *arguments)

    place = tmp_path / "latest"
    options = ("--into", tmp_path, "--keep", "1") if is_series else (place, "--overwrite")
    with Client([address]) as client:
        client.write("a", "content")
        assert fs("backup", *options).returncode == 0
        noted = client.status()["last_backup"]
        client.keep("x" * 150 + "*")
        failed = fs("backup", *options)
        assert (failed.returncode, client.status()["last_backup"]) == (5, noted)
        assert b"can't be restored as a whole" in failed.stderr
        with pytest.raises(BadBackup, match=r"rules have 2.. bytes"):
            check(place)
        (earlier,) = {*tmp_path.iterdir()} - {place, place.resolve()}
        assert check(earlier).files == 1
        client.delete("a")
        assert fs("restore", place, "--only", "").returncode == 0
        assert client.read("a").content == b"content"


@pytest.mark.parametrize(
    "line", [b"FILE 1 0 0 \xff", b"FILE 1 0 1000000000001 a", b"FILE 1 0 0 a #2,0", b"FILE 1 0 0 a\t1,2,2,5,0,0,0,0,"]
)
def test_a_file_that_the_cluster_would_refuse_is_found_first(line: bytes) -> None:
    with pytest.raises(BadBackup, match="restore --only"):
        check(backup(b"DUMP 2 1\r\n%b\r\n\r\nEND\r\n" % line))
