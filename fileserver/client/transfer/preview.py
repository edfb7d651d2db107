"""Finds the local files that a download would replace, by a silent dry run."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing
from typing import Final

import attrs

from fileserver.client.transfer.get import Get
from fileserver.client.transfer.report import Action
from fileserver.client.transfer.transfer import Transfer


async def replaced_files(transfer: Transfer, *, includes_deleted: bool = False) -> list[bytes]:
    """Return the paths of the existing local files that ``get`` would overwrite, and optionally delete."""
    if not any(os.path.lexists(os.path.join(transfer.directory.path, root)) for root in transfer.roots):
        return []
    report = _Downloads()
    rules = attrs.evolve(transfer.rules, is_dry_run=True, deletes=includes_deleted)
    with closing(transfer.directory):
        await Get(attrs.evolve(transfer, report=report, rules=rules), follows=False).run()
    local_paths = (transfer.whole_paths(path, is_put=False)[1] for path in report.paths)
    return [path for path in local_paths if os.path.islink(path) or os.path.isfile(path)]


class _Downloads:
    """A `Report` that only records what is changed. The real run reports the rest."""

    def __init__(self) -> None:
        self.paths: Final[list[bytes]] = []

    def changed(self, action: Action, path: bytes, size_bytes: int) -> None:
        self.paths.append(path)

    def expect(self, files: int, size_bytes: int) -> None:
        pass

    advance = expect

    def unchanged(self) -> None:
        pass

    def failed(self, path: bytes, why: str) -> None:
        pass

    def warn(self, text: str) -> None:
        pass

    def confirm_loss(self, loss: str, paths: Sequence[str], remedy: str) -> None:
        pass
