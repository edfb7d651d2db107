"""Fixtures and helpers that write, corrupt and restore a series of backups."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from fileserver.backup.restoring import restore
from fileserver.backup.series import Saved, locked_series
from fileserver.client import Client
from fileserver.client.session import rule_set_in, run, versions_in
from fileserver.model.queries import ListAllVersions, ListRules
from tests.support.backups.progress import Count
from tests.support.standalone import standalone_server


@contextmanager
def new_cluster() -> Iterator[Client]:
    with standalone_server() as address, Client([address]) as client:
        yield client


@pytest.fixture(scope="module")
def shared() -> Iterator[Client]:
    with new_cluster() as client:
        yield client


@pytest.fixture
def client(shared: Client) -> Client:
    shared.delete_all("t/")
    shared.write("t/a", b"red")
    shared.write("t/b", b"green")
    return shared


def rot(path: Path, offset: int = 0) -> None:
    """Flip a bit, and change neither the size nor the time."""
    before, content = path.stat(), bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def back_up(client: Client, directory: Path, progress: Count | None = None, keep: int = 99) -> Saved:
    with locked_series(directory, print) as series:
        saved = series.add(client, progress or Count())
        series.prune_after(saved, keep)
    return saved


def everything(client: Client) -> tuple:
    versions = versions_in(run(client.session.call(ListAllVersions(1000))))
    contents = [client.read(it.name, version=it.file.version) for it in versions if not it.is_deletion]
    # Authors are only known under a rule, and what a rule is charged depends on how blobs are shared.
    described = [it if it.name.startswith(b"k/") else (it.name, it.file) for it in versions]
    return described, contents, [it.prefix for it in rule_set_in(run(client.session.call(ListRules()))).rules]


def restored(backup: Path) -> tuple:
    with new_cluster() as client:
        restore(client, backup, Count())
        return everything(client)
