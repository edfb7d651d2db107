"""A server frees its files before it loads a received snapshot. No client may conclude that the files are gone."""

from __future__ import annotations

import tracemalloc
from itertools import pairwise

import cbor2
import pytest

from fileserver.model.commands import Write
from fileserver.model.errors import NotApplied, Reason
from fileserver.protocol.replies import encode_error
from fileserver.store.content.blob_table import BlobTable
from fileserver.store.formats.snapshot_chunks import BLOBS, PIECES, RESERVED, STAGING, BadSnapshot
from fileserver.store.formats.survey import SnapshotSurvey
from fileserver.store.store import Store
from fileserver.store.tables.freeing import free_in_steps
from fileserver.store.tables.kept.leaf import Leaf
from tests.support.fake_backend import Client

pytestmark = [pytest.mark.full, pytest.mark.covered]

CATCHING_UP = encode_error(NotApplied(Reason.CATCHING_UP))


def with_files(count: int) -> Client:
    client = Client()
    for number in range(count):
        client.backend.apply(Write(b"%d" % number, b"%2000d" % number))
    return client


def load(store: Store, chunks: list[bytes]) -> None:
    restore = store.begin_restore()
    for chunk in chunks:
        restore.feed(chunk)
    restore.finish()


@pytest.mark.parametrize("query", [b"read 0", b"stat 0", b"info 0", b"list", b"dump", b"versions 0", b"watch"])
def test_a_query_past_its_barrier_is_refused_until_the_snapshot_is_loaded(query: bytes) -> None:
    client = with_files(1)
    store = client.backend.store
    chunks, state_hash = [*store.snapshot()], store.state_hash()
    list(store.unload())
    assert client.asks(query + b"\r\n") == CATCHING_UP
    assert client.asks(b"status\r\n").startswith(b"STATUS")
    assert store.state_hash() == state_hash
    load(store, chunks)
    assert client.asks(query + b"\r\n") == with_files(1).asks(query + b"\r\n")


def test_the_old_files_are_freed_in_steps_even_if_a_dump_and_a_checkpoint_are_open() -> None:
    tracemalloc.start()
    try:
        client = with_files(5000)
        assert client.asks(b"checkpoint c\r\n").startswith(b"OK")
        client.sends(b"dump\r\n")
        client.server.complete_all()
        sizes = [tracemalloc.get_traced_memory()[0]]
        sizes += [tracemalloc.get_traced_memory()[0] for _ in client.backend.store.unload()]
        sizes.append(tracemalloc.get_traced_memory()[0])
    finally:
        tracemalloc.stop()
    assert sizes[-1] < sizes[0] / 4
    assert max(before - after for before, after in pairwise(sizes)) < sizes[0] / 4
    assert client.takes_all().endswith(CATCHING_UP)


def test_a_watch_continues_with_the_changes_in_the_snapshot() -> None:
    client, other = with_files(1), with_files(1)
    assert client.asks(b"watch\r\n") == other.asks(b"watch\r\n")
    other.backend.apply(Write(b"new", b"x"))
    list(client.backend.store.unload())
    client.server.turn()
    assert client.takes_all() == b""
    load(client.backend.store, [*other.backend.store.snapshot()])
    client.server.turn()
    assert client.takes_all() == other.takes_all() != b""


def test_the_survey_refuses_an_invalid_blob() -> None:
    with pytest.raises(BadSnapshot, match="an extent is invalid"):
        SnapshotSurvey(BlobTable()).feed(cbor2.dumps((PIECES, (0, 0, 0))))


def test_the_survey_does_not_ask_for_the_blobs_of_unfinished_uploads() -> None:
    survey = SnapshotSurvey(BlobTable())
    upload = (PIECES, (1, 9, 0)), (STAGING, 1, 1, 9), (RESERVED, 1, 1, b"a", 9)
    for fields in ((BLOBS, 3, 0), *upload, (PIECES, (2, 9, 0))):
        survey.feed(cbor2.dumps(fields))
    assert [*survey.promised] == [(1, 9, 0)]
    assert [blob.id for blob in survey.blobs] == [(2, 9, 0)]


def test_freeing_leaves_alone_what_is_still_in_use() -> None:
    in_use = dict.fromkeys(range(5000), b"")
    assert len([*free_in_steps([[in_use, in_use.copy()]])]) >= 9
    assert len(in_use) == 5000


def test_kept_versions_are_freed_in_steps() -> None:
    freed: list[int] = []

    class Counted(bytes):
        def __del__(self) -> None:
            freed.append(1)

    tables = [[Leaf(others=[Counted()]) for _ in range(1000)]]
    counts = [0, *(len(freed) for _ in free_in_steps(tables)), 1000]
    assert max(after - before for before, after in pairwise(counts)) < 50
