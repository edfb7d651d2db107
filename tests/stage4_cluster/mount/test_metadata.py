"""Owners and times, as a program finds them after it has moved to another machine."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from fileserver.client import Client
from tests.support.mounts import MakeMount

OWN = str(os.getuid()), str(os.getgid())


def stored_owner(client: Client, name: str) -> tuple[str | None, str | None]:
    attributes = client.info(name).attributes
    return attributes.get("uid"), attributes.get("gid")


def test_chown_stores_even_the_user_of_the_mount(a: Path, client: Client, folder: str) -> None:
    with (a / "file").open("wb") as file:
        assert stored_owner(client, f"{folder}file") == (None, None)
        os.fchown(file.fileno(), os.getuid(), os.getgid())
    os.chown(a, os.getuid(), os.getgid())
    assert stored_owner(client, f"{folder}file") == stored_owner(client, folder) == OWN


def test_an_inherited_group_is_stored(a: Path, client: Client, folder: str) -> None:
    a.chmod(0o2770)
    (a / "file").touch()
    assert stored_owner(client, f"{folder}file") == (None, OWN[1])


@pytest.mark.skipif(os.getuid() != 0, reason="--allow-other needs root, or a line in /etc/fuse.conf")
def test_a_mount_for_several_users_stores_every_owner(make_mount: MakeMount, client: Client, folder: str) -> None:
    client.write(f"{folder}uploaded/file", b"")
    top = make_mount("--allow-other", folder).ready().path
    (top / "file").touch()
    (top / "directory").mkdir()
    (top / "link").symlink_to("file")
    (top / "uploaded").chmod(0o700)
    assert {stored_owner(client, folder + name) for name in ("file", "directory/", "link", "uploaded/")} == {OWN}
