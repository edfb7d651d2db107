"""Copies a store by importing its files, as restoring a backup does."""

from __future__ import annotations

from fileserver.model.commands import ImportVersion, Proposal
from fileserver.model.content.contents import PIECE_BYTES, as_content
from fileserver.model.files import File
from fileserver.model.formats.dump_formats import has_named_fields
from fileserver.model.formats.settings import settings_lines
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.dumped_rows import dumped_row
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from fileserver.store.tables.kept.dump_view import SEPARATOR, DumpView, is_charged_elsewhere
from fileserver.store.tables.kept.row import Row
from tests.support.store.commands import (
    begin_import,
    end_import,
    import_file,
    joined,
    new_store,
    propose,
    restored,
    run,
)


def saved_row(row: Row, clock_us: int, dump_format: int) -> tuple[bytes, File]:
    """Return a row as a backup has it, also in the formats 0 and 1 of the releases up to 0.8.0."""
    name, file = dumped_row(row, clock_us, dump_format)
    if has_named_fields(dump_format):
        return name, file
    flags = row.flags | 128 if dump_format and is_charged_elsewhere(row) else row.flags
    age_us = max(clock_us - row.until_clock_us, 0) if row.until else 0
    numbers = flags, row.id, row.since, row.since_us, row.until, row.until_us, age_us, row.size
    return row.name + SEPARATOR + b"%d," * 8 % numbers + row.client, file


def imports_of(store: Store, *, dump_format: int = 0) -> list[Proposal]:
    view, proposals = DumpView(store.kept.index, lambda row: saved_row(row, store.clock_us, dump_format)), []
    while files := view.next_slice(7, PIECE_BYTES):
        for dumped, file in files:
            name, details = dumped.split(SEPARATOR)
            content = as_content(joined(file.content))
            proposals.append(propose(ImportVersion(name, content, file.version, details, *file[4:6])))
    return proposals


def from_backup(store: Store, imports: list[Proposal] | None = None, *, with_files: bool = True) -> Store:
    new = new_store(History(0))
    files = store.view().next_slice(1000) if with_files else []
    run(new, begin_import(b"b", store.version))
    run(new, *(import_file(name, file.version, as_content(joined(file.content))) for name, file in files))
    imports = imports_of(store) if imports is None else imports
    for proposal in imports[:2] + imports:  # An interrupted restore begins again.
        run(new, proposal)
    new = restored(new.snapshot())
    lines = settings_lines(ClusterSettings(rule_set=store.kept.rules.rule_set()), SUPPORTED_VERSION)
    assert run(new, end_import(b"b", b"".join(lines))) == [0]
    return new
