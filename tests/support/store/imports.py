"""Copies a store by importing its files, as restoring a backup does."""

from __future__ import annotations

from fileserver.model.commands import ImportVersion, Proposal
from fileserver.model.content.contents import PIECE_BYTES, as_content
from fileserver.model.formats.dump_formats import WITHOUT_ORIGINS
from fileserver.model.formats.settings import settings_lines
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.dumped_rows import dumped_row
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from fileserver.store.tables.kept.dump_view import SEPARATOR, DumpView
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


def imports_of(store: Store, *, dump_format: int = WITHOUT_ORIGINS) -> list[Proposal]:
    view, proposals = DumpView(store.kept.index, lambda row: dumped_row(row, store.clock_us, dump_format)), []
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
