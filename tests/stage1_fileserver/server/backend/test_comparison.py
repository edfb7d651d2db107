"""Hashing a checkpoint shows progress, since ``verify`` gives up on a server that seems to stand still."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from unittest.mock import AsyncMock, Mock

import pytest

from fileserver.model.commands import Checkpoint, SetRule
from fileserver.model.keeping.kept import RuleState
from fileserver.server.backend.comparison import SLICE_FILES, Comparison
from fileserver.store.store import Store
from tests.support.store.commands import new_store, propose, run, write


def progress_of(store: Store, meanwhile: Callable[[], object] = lambda: None) -> list[tuple[int, int]]:
    """Hash the store's checkpoint, and return the progress at each pause, in which clients get their turns."""
    seen = []

    async def run_blocking(*_: object) -> None:
        seen.append((comparison.files, comparison.large_bytes))
        meanwhile()

    node = Mock(scrubber=AsyncMock())
    node.options.server_id = 1
    node.raft.log.last_index = node.replica.applied_index = 0
    runtime = Mock(run_blocking=run_blocking)
    runtime.signal().wait = AsyncMock(side_effect=[None, TimeoutError])  # No second checkpoint follows.
    comparison = Comparison(store, Mock(), node, runtime)
    comparison.notice_checkpoint()
    with pytest.raises(TimeoutError):
        comparison.run().send(None)
    node.submit.assert_called_once()
    return seen


def test_each_slice_of_kept_versions_shows_progress() -> None:
    store = new_store()
    run(store, propose(SetRule(b"", RuleState.KEEPING.value, 0, 0)))
    run(store, *[write(b"a") for _ in range(3 * SLICE_FILES)], propose(Checkpoint(b"x")))
    seen = progress_of(store)
    assert len(seen) > 3
    assert seen == sorted(set(seen))
    assert max(files for files, _ in seen) == 1


@pytest.mark.parametrize("files_per_pause", [1, 2 * SLICE_FILES])
def test_hashing_ends_while_clients_keep_creating_files(files_per_pause: int) -> None:
    store = new_store()
    run(store, write(b"a"), propose(Checkpoint(b"x")))
    writes = (write(b"new%09d" % number) for number in range(10 * files_per_pause))
    assert len(progress_of(store, lambda: run(store, *islice(writes, files_per_pause)))) < 5
