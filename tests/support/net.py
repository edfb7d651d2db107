"""Servers whose safety net is off, is too small, or doesn't exist yet."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from fileserver.client import Client
from fileserver.model.versions import UNRELEASED_VARIABLE
from tests.support.programs import invoke

_COPIES = 150


def turn_off_net(server: object) -> None:
    """Turn off the safety net of a cluster without users."""
    done = invoke("fs", "--servers", str(server), "keep", "--net-days", "0", "--yes")
    assert done.returncode == 0, done.stderr


@contextmanager
def before_the_net() -> Iterator[None]:
    """Hold the servers that start meanwhile at cluster version 11, in which an undo saves the history's content."""
    with mock.patch.dict(os.environ, {UNRELEASED_VARIABLE: "0"}):
        yield


def write_more_than_fits(client: Client, folder: str) -> None:
    """Write files that together exceed the net's limit on an in-memory server. They share their content."""
    size_bytes = client.status()["safety_net"]["disk_bytes_max"] // (_COPIES - 10)
    client.write(f"{folder}0", bytes(size_bytes))
    for number in range(1, _COPIES):
        client.copy(f"{folder}0", f"{folder}{number}")
