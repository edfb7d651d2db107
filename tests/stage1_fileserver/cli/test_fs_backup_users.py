"""``users add --backup``, ``backup --with-keys``, and which backups count as the last one."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver.backup.restoring import check
from fileserver.client import Client
from fileserver.config import Address
from tests.support.accounts import lines_without_uses
from tests.support.programs import Run, invoke, one_line, program, redirected
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full


def keys_in(backup):
    return {user.name: user.key for user in check(backup).settings.users if user.key}


@pytest.fixture
def root(alone: Address, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """An admin, as whom ``bin/fs`` signs in. Everybody has to."""
    with Client([alone]) as client:
        client.write("a", b"1")
        token = client.users.add("root", admin=[""])
    monkeypatch.setenv("QUINTET_USER", "root")
    monkeypatch.setenv("QUINTET_TOKEN", token)
    with Client([alone], auth=("root", token)) as client:
        client.users.remove("anyone")
        yield client
        client.users.remove_all()


@pytest.mark.parametrize("into", [[], ["--into"]])
def test_keys_are_saved_only_on_request_and_with_their_permission(
    fs: Run, root: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, into: list[str]
) -> None:
    key = root.users.new_key("root").encode()
    token = fs("users", "add", "job", "--backup").stdout.decode().strip()
    listed = lines_without_uses(fs("users").stdout.decode())
    assert [line for line in listed if " set " not in line] == [
        "job backup",
        "job token-set-by root",
        "root admin ''",
        "root key-set-by root",
    ]
    assert json.loads(fs("users", "--json").stdout.splitlines()[0])["backup"] is True
    monkeypatch.setenv("QUINTET_USER", "job")
    monkeypatch.setenv("QUINTET_TOKEN", token)
    plain, with_keys = (tmp_path / name / ("latest" if into else "") for name in ("plain", "keys"))
    assert fs("backup", *into, tmp_path / "plain").returncode == 0
    assert not keys_in(plain)
    assert fs("write", "a", "2").returncode == 2
    refused = fs("backup", "--with-keys", *into, tmp_path / "keys")
    assert one_line(refused).endswith("a backup with keys needs a user with --backup-keys, or with --admin ''")
    assert not with_keys.exists()

    root.users.change("job", backup_keys=True)
    assert b"2 users, 1 secret key" in fs("backup", "--with-keys", *into, tmp_path / "keys").stdout
    with standalone_server() as new:
        assert invoke("fs", "--servers", str(new), "restore", with_keys).returncode == 0
        with Client([new]) as client:
            assert client.status()["last_backup"] is None
        assert invoke("fs", "--servers", str(new), "backup", "--with-keys", tmp_path / "again").returncode == 0
    assert keys_in(tmp_path / "again") == {b"root": key}


def test_the_status_says_since_when_there_is_a_backup_user(root: Client) -> None:
    assert root.status()["backup_user_since"] is None
    root.users.add("job", backup=True)
    since = root.status()["backup_user_since"]
    assert since
    root.users.add("later", backup_keys=True)
    assert root.status()["backup_user_since"] == since
    root.users.remove("job")
    assert root.status()["backup_user_since"] >= since
    root.users.remove("later")
    assert root.status()["backup_user_since"] is None


@pytest.mark.linux("/dev/full")
def test_only_a_backup_on_disk_counts(fs: Run, root: Client, alone: Address, tmp_path: Path) -> None:
    before, arguments = root.status()["last_backup"], ("--servers", str(alone), "backup", "-")
    assert fs("backup", tmp_path / "missing" / "backup").returncode == 6
    assert redirected("> /dev/full", "fileserver.cli.fs", *arguments).returncode == 6
    assert redirected("> /dev/null", "fileserver.cli.fs", *arguments).returncode == 0
    assert program("fs", *arguments).returncode == 0
    assert root.status()["last_backup"] == before
    assert redirected(f"> {tmp_path}/redirected", "fileserver.cli.fs", *arguments).returncode == 0
    first = root.status()["last_backup"]
    assert first != before
    assert fs("backup", tmp_path / "backup").returncode == 0
    assert root.status()["last_backup"] > first
    assert re.search(rb"\nlast backup: \d+ seconds? ago, at [-\d]+ [:\d]+ UTC\n", fs("status").stdout)
