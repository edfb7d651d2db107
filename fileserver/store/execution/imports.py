"""Taking over the files of a backup: see :mod:`fileserver.store.imports`."""

from __future__ import annotations

from fileserver.store.commands import Name, Refusal, Result
from fileserver.store.conditions import IMPORTING, UPLOAD_LOST
from fileserver.store.contents import Content, pieces_of, size_of
from fileserver.store.imports import IMPORTED_VERSION_MAX, SKIPPED_VERSIONS, Import
from fileserver.store.settings import ClusterSettings
from fileserver.store.state import MICROSECONDS, State
from fileserver.store.versions import RECENT_IMPORTS_SINCE


def begin_import(state: State, session: int, name: Name, argument: int, exptime: int, content: Content | int) -> Result:
    """Begin to take over the backup ``name``, or go on with it; versions go on far above ``argument``."""
    unfinished = state.unfinished_import
    if unfinished is None:
        if state.version or not 0 <= argument <= IMPORTED_VERSION_MAX:
            return Refusal.VERSION, state.version
        state.version = argument + SKIPPED_VERSIONS
        state.history.restart(state.version + 1)
        state.unfinished_import = Import(name, state.clock_us)
    elif unfinished.backup != name:
        return IMPORTING
    return state.version


def import_file(state: State, session: int, name: Name, argument: int, exptime: int, content: Content | int) -> Result:
    """Create a file with the version ``argument``, unless that was done before or the file has expired."""
    whole = state.whole_content(session, content)
    if whole is None:
        return UPLOAD_LOST
    unfinished = state.unfinished_import
    gap = 1 if state.cluster_version >= RECENT_IMPORTS_SINCE else SKIPPED_VERSIONS
    if unfinished is None or not 0 < argument <= state.version - gap:
        return Refusal.VERSION, state.version
    old = state.lookup(name)
    if old is not None and old.version != argument:
        return Refusal.VERSION, old.version
    deadline_us = unfinished.since_us + exptime * MICROSECONDS if exptime > 0 else 0
    if old is None and not 0 < deadline_us <= state.clock_us:
        state.table.put(name, argument, deadline_us, size_of(whole), whole)
    return argument


def end_import(state: State, session: int, name: Name, argument: int, exptime: int, content: Content | int) -> Result:
    """Accept other changes again, now that all files of the backup ``name`` are there.

    The users and quotas in ``content`` take effect at the same time, so nobody reads a file without permission.
    """
    whole = state.whole_content(session, content)
    if whole is None:
        return UPLOAD_LOST
    if state.unfinished_import is None:
        return 0
    if state.unfinished_import.backup != name:
        return IMPORTING
    try:
        settings = ClusterSettings.parse(b"".join(pieces_of(whole)))
    except ValueError:
        return Refusal.BAD_USER, 0
    refusal = state.users.replace_all(settings.users) if settings.users else None
    if refusal is not None:
        return refusal, 0
    for quota in settings.quotas:
        state.table.set_quota(quota.prefix, quota.bytes_max, quota.files_max)
    state.unfinished_import = None
    return 0


def refuse(state: State, session: int, name: Name, argument: int, exptime: int, content: Content | int) -> Result:
    """Refuse any other command during an import."""
    if isinstance(content, int):
        state.uploads.take(session, content)
    return IMPORTING
