"""Files keep the time that they have left, however long the copy takes."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import cast

import pytest

from fileserver.backup.copying import copy
from fileserver.client.bulk import BulkClient, Dump
from fileserver.client.core.replies import ReplyReader
from fileserver.model.commands import Write
from fileserver.model.files import with_flags
from tests.stage1_fileserver.backup.test_saving import Count

DUMP = b"DUMP 9 4\r\n%bEND\r\n" % b"".join(
    b"FILE %d 1 %d %b\r\nx\r\n" % (version, seconds, name_and_flags)
    for version, (name_and_flags, seconds) in enumerate([(b"a", 0), (b"b", 3), (b"c", 3), (b"d 5", 600)], 1)
)


class SlowCluster:
    """Each request takes a second and a half."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 100.0
        self.writes: list[Write] = []
        monkeypatch.setattr("fileserver.backup.batches.BATCH_FILES", 1)
        monkeypatch.setattr("fileserver.backup.copying.time", SimpleNamespace(monotonic=lambda: self.now))

    def dump(self, _prefix: bytes) -> Dump:
        return Dump(partial(ReplyReader().pull, lambda: DUMP))

    def cluster_version(self) -> int:
        return 2

    def change(self, changes: list[Write]) -> bool:
        self.now += 1.5
        self.writes += changes
        return True


def test_files_that_expire_during_a_copy_are_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SlowCluster(monkeypatch)
    client = cast("BulkClient", cluster)
    assert copy(client, client, b"", Count()).files == 3
    assert cluster.writes == [Write(b"a", b"x", 0), Write(b"b", b"x", 2), Write(b"d", b"x", 597, with_flags(5))]
