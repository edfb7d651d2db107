"""Batches and snapshots written by released versions can be read. make_released_formats.py recorded them."""

from __future__ import annotations

import lzma
from io import BytesIO
from pathlib import Path
from typing import Any

import cbor2
import pytest

from fileserver.model.content.contents import PIECE_BYTES
from fileserver.store.formats.results import unpack_results
from fileserver.store.store import Store
from tests.support.store.commands import (
    SECOND_US,
    append,
    content_of_file,
    decoded,
    encode,
    new_store,
    restored,
    run,
)

RECORDINGS = sorted(Path(__file__).parent.glob("formats-*.cbor.xz"))
FILES = {
    b"expires": (5, 62 * SECOND_US, b"two"),
    b"long": (10, 0, b"1" * PIECE_BYTES + b"2" * PIECE_BYTES + b"3"),
    b"plain": (8, 0, b"one+more"),
    b"swapped": (6, 34 * SECOND_US, b"new"),
    **{b"text/%02d" % number: (11 + number, 0, b"Many similar contents. " * 20) for number in range(30)},
}
"""Version, deadline and content of each file."""


def load(path: Path) -> dict[str, Any]:
    return cbor2.loads(lzma.decompress(path.read_bytes()))


@pytest.fixture(params=RECORDINGS, ids=lambda path: path.name)
def recording(request: pytest.FixtureRequest) -> dict[str, Any]:
    return load(request.param)


def check(store: Store) -> None:
    """The files, the clock and the unfinished upload are those of the recorded store."""
    files = store.view().next_slice(100)
    assert {name: (file.version, file.deadline_us, content_of_file(store, name)) for name, file in files} == FILES
    assert (store.version, store.clock_us) == (40, 6 * SECOND_US)
    run(store, append(b"plain", 2))
    assert content_of_file(store, b"plain") == b"one+moreunfinished"


def test_there_are_recordings_of_all_formats() -> None:
    assert len(RECORDINGS) == 2


def test_batches(recording: dict[str, Any]) -> None:
    store = new_store()
    for clock_us, payload in recording["batches"]:
        store.apply(clock_us, 1, BytesIO(payload))
    check(store)


def test_a_snapshot(recording: dict[str, Any]) -> None:
    check(restored(recording["snapshot"]))


def test_cluster_version_1_behaves_and_writes_like_release_0_2() -> None:
    """Servers of both releases share a log during a rolling upgrade, and compare their state hashes."""
    store = new_store(cluster_version=1)
    for clock_us, payload, results, state_hash, snapshot in load(RECORDINGS[0])["steps"]:
        assert encode(*decoded(payload, 1), cluster_version=1) == payload
        assert list(store.apply(clock_us, 1, BytesIO(payload))) == unpack_results(results)
        assert store.state_hash() == state_hash
        saved, end = restored(snapshot, cluster_version=1), store.version + 1
        assert (saved.state_hash(), saved.table.files) == (state_hash, store.table.files)
        assert [*saved.history.changes(1, end)] == [*store.history.changes(1, end)]
