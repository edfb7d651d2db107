"""Divides an undo or a revert into transactions."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from typing import Final, NamedTuple

from fileserver.client.file_revert import revert_as_permanent
from fileserver.model.commands import Check, Command, Delete, Revert, SetAttributes
from fileserver.model.files import Name
from fileserver.model.keeping.undo import Reversal
from fileserver.model.sqlite_files import database_of

BATCH_FILES: Final = 500
BATCH_BYTES: Final = 16 << 20
"""How much content from the history a transaction holds in memory. A larger file is streamed."""


def is_streamed(reversal: Reversal) -> bool:
    """Return whether a file's earlier content is too large to hold in memory."""
    return reversal.uploaded_bytes > BATCH_BYTES


class _Load(NamedTuple):
    """What some files need of a transaction."""

    files: int = 0
    commands: int = 0
    uploaded_bytes: int = 0

    def plus(self, reversals: Sequence[Reversal]) -> _Load:
        """Return the load with more files."""
        commands = sum(1 if each.needs_upload else len(commands_for(each)) for each in reversals)
        uploaded_bytes = sum(each.uploaded_bytes for each in reversals)
        return _Load(self.files + len(reversals), self.commands + commands, self.uploaded_bytes + uploaded_bytes)

    def fits(self, commands_max: int) -> bool:
        """Return whether one transaction can take the load."""
        return self.files <= BATCH_FILES and self.commands <= commands_max and self.uploaded_bytes <= BATCH_BYTES


class Uploads(NamedTuple):
    """Which of the files that only the history has can come back in one run of an undo."""

    first: set[Name]
    """The files of the first transaction, with their databases' other files."""
    postponed: list[Name]
    """The files that didn't fit, and those that may be their only copies."""


def limit_uploads(reversals: Iterable[Reversal], commands_max: int) -> Uploads:
    """Choose the uploads of the first transaction.

    No later transaction may need the history, because an undo's own changes push old ones out of it. A single file or
    database always fits.
    """
    first: set[Name] = set()
    postponed: list[Name] = []
    load = _Load()
    for files in _in_order(reversals):
        names = [each.name for each in files]
        may_be_copy = any(each.is_only_copy for each in files) or not any(each.earlier for each in files)
        if postponed and may_be_copy:
            postponed += names
        elif not any(each.needs_upload for each in files):
            continue
        elif not first or load.plus(files).fits(commands_max):
            load = load.plus(files)
            first.update(names)
        else:
            postponed += names
    return Uploads(first, sorted(postponed))


def batches_of(reversals: Collection[Reversal], commands_max: int, first: set[Name]) -> Iterator[list[Reversal]]:
    """Divide an undo into transactions, beginning with some files. If possible, a database's files stay together."""
    batch = [each for files in _in_order(each for each in reversals if each.name in first) for each in files]
    load = _Load().plus(batch)
    for files in _in_order(each for each in reversals if each.name not in first):
        stays_together = len(files) == 1 or _Load().plus(files).fits(commands_max)
        for part in [files] if stays_together else [[each] for each in files]:
            load = load.plus(part)
            if batch and not load.fits(commands_max):
                yield batch
                batch = []
                load = _Load().plus(part)
            batch += part
    if batch:
        yield batch


def _in_order(reversals: Iterable[Reversal]) -> list[list[Reversal]]:
    """Return the files of each database, or single files, in the order in which to change them.

    The oldest come first, because the undo's own changes push those out of the history. But a created file may be a
    copy of a deleted one, so it goes only once all of those are back. The same holds for a renamed file.

    Folders' markers come back before any file, since a private folder protects its files only through its marker.
    Changes of only attributes follow: they can make a file private again, and an archive can't make up for them.
    """
    groups: dict[Name, list[Reversal]] = {}
    for each in sorted(reversals, key=lambda each: (each.since, each.name)):
        groups.setdefault(database_of(each.name), []).append(each)
    sources = {
        key: [database_of(source) for each in files for source in each.sources if database_of(source) != key]
        for key, files in groups.items()
        if any(each.is_only_copy for each in files)
    }
    renamed = [*sources]
    with suppress(CycleError):  # No order suits files that have swapped their names.
        renamed = [key for key in TopologicalSorter(sources).static_order() if key in sources]
    others = [files for key, files in groups.items() if key not in sources]
    returning = [files for files in others if any(each.earlier for each in files)]
    returning.sort(key=lambda files: (not files[0].name.endswith(b"/"), not files[0].attribute_changes))
    created = [files for files in others if not any(each.earlier for each in files)]
    renamed_groups = [groups[key] for key in renamed]
    return returning + renamed_groups + created


def commands_for(reversal: Reversal) -> tuple[Command, ...]:
    """Return the commands for a file that needs no upload."""
    name = reversal.name
    if not reversal.earlier:
        return (Delete(name, reversal.current),)
    if reversal.attribute_changes:
        return Check(name, reversal.current), SetAttributes(name, reversal.attribute_changes)
    if reversal.drops_ttl:
        return revert_as_permanent(name, reversal.earlier)
    return Check(name, reversal.current), Revert(name, reversal.earlier)
