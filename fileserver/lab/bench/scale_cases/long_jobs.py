"""The CPU time of jobs whose work grows with the store: a listing, the history's index, pruning and a purge."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from typing import Final

from fileserver.lab.bench.in_process import InProcessServer
from fileserver.lab.bench.scale_cases import Row, Run
from fileserver.model.keeping.kept import DAY_US
from fileserver.server.service.scheduler import processor_us
from fileserver.store.queries.due import Due

_LISTED_FILES: Final = 1_000_000
_RENAMED_FILES: Final = 2_500
_RENAMES: Final = 100
"""Together, these renames fill a history of the default size."""
_KEPT_FILES: Final = 20_000
_PURGED_VERSIONS: Final = 100_000
_WRITES_AT_ONCE: Final = 10_000


def measure(run: Run) -> Iterator[Row]:
    """Run each job on a new standalone server."""
    for job in (_listing, _indexing, _pruning, _purging):
        what, cpu_us = job(run)
        yield Row(what, f"{cpu_us / 1_000_000:.2f} s", "none", is_met=True)


def _listing(run: Run) -> tuple[str, int]:
    files = run.scaled(_LISTED_FILES)
    server = InProcessServer()
    _write(server, [f"listed/{number:07}" for number in range(files)])
    listing = server.execute(f"info-page {files} listed/ listed/\n")
    return f"listing {files:,} files with their details", listing.total_us


def _indexing(run: Run) -> tuple[str, int]:
    """Search a history of renames, which is the worst case because each is recorded by itself."""
    server = InProcessServer()
    _write(server, [f"renamed-0/{number}" for number in range(_RENAMED_FILES)])
    for turn in range(run.scaled(_RENAMES)):
        server.execute(f"rename-all renamed-{turn}/ renamed-{turn + 1}/\n")
    _write(server, ["searched"])
    history = server.store.history
    changes = history.next_version - history.first_version
    return f"the first search of a history of {changes:,} changes", server.execute("versions searched\n").total_us


def _pruning(run: Run) -> tuple[str, int]:
    files = run.scaled(_KEPT_FILES)
    server = InProcessServer()
    server.execute(f"keep 1 {DAY_US} 0 kept/\n")
    _write(server, [f"kept/{number}" for number in range(files)] * 2)
    store = server.store
    began_us = processor_us()
    for _ in Due(store, store.clock_us, store.date_us).commands():
        pass
    return f"a search for due versions among {files:,} files with a kept version each", processor_us() - began_us


def _purging(run: Run) -> tuple[str, int]:
    """Include the next write, because the history is purged after the reply, and before any other change."""
    versions = run.scaled(_PURGED_VERSIONS)
    server = InProcessServer()
    _write(server, ["secret", "other"] * versions)
    purge = server.execute("purge * 0 secret\nwrite other 1\nx\n")
    return f"purging {versions:,} versions from the history", purge.total_us


def _write(server: InProcessServer, names: list[str]) -> None:
    for first in range(0, len(names), _WRITES_AT_ONCE):
        server.execute("".join(f"write {name} 1\nx\n" for name in names[first : first + _WRITES_AT_ONCE]))
    gc.freeze()  # As a server does when collections get slow.
