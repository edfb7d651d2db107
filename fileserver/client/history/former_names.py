"""Finds the name that a file had before a rename, since its earlier versions stay under that name.

The store doesn't record the name. But a rule keeps a version with the same identity there, and the history has the
deletions of a rename directly after its writes.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import dropwhile, islice, takewhile
from os.path import basename
from typing import Final

from fileserver.client.errors import ClientError, DeniedError, NoSuchFileError
from fileserver.client.history.log import events_between
from fileserver.client.session import Session, run, versions_in
from fileserver.model.commands import BY_PREFIX_FILES_MAX
from fileserver.model.events import EventKind
from fileserver.model.keeping.kept import Version, VersionKind
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListAllVersions, ListVersions

_SEARCHED_MAX: Final = 5000
"""How many kept versions one search looks at."""
_SEARCHED_VERSIONS_MAX: Final = 1000
_SEARCHED_RENAMES_MAX: Final = 10
"""How far to look for files that were moved into a folder."""


def last_rename(versions: Sequence[Version]) -> Version | None:
    """Return the version that the last rename made, from a list with the newest first."""
    renamed = [each for each in versions if each.file.renamed_us and each.id == each.file.version]
    # Edits keep the date of the rename.
    return next((each for each in reversed(renamed) if each.file.renamed_us == renamed[0].file.renamed_us), None)


def former_name(session: Session, renamed: Version) -> bytes | None:
    """Return the name from which a version was renamed; None if that isn't certain."""
    with suppress(ClientError):
        return _among_kept(session, renamed) or _in_history(session, renamed)
    return None


def former_name_outside(session: Session, folder: bytes) -> bytes | None:
    """Return a name outside a folder that still has versions of a file which was moved into the folder."""
    if is_too_long(folder):
        return None
    with suppress(ClientError):
        versions = versions_in(run(session.call(ListAllVersions(_SEARCHED_VERSIONS_MAX, prefix=folder))))
        # The files of one rename share its date, and the oldest version with that date is the rename's own.
        renames = {each.file.renamed_us: each for each in versions if each.file.renamed_us}
        for renamed in islice(renames.values(), _SEARCHED_RENAMES_MAX):
            former = former_name(session, renamed)
            if former and not former.startswith(folder) and has_earlier_versions(session, former):
                return former
    return None


def earlier_versions(session: Session, name: bytes) -> int:
    """Count a file's earlier versions and deletions. A purge itself doesn't count those in the history."""
    count = 0
    query = ListVersions(name, _SEARCHED_MAX)
    with suppress(NoSuchFileError, DeniedError):
        while page := versions_in(run(session.call(query))):
            count += sum(each.kind is not VersionKind.CURRENT for each in page)
            if len(page) < _SEARCHED_MAX:
                break
            query = ListVersions(name, _SEARCHED_MAX, page[-1].file.version)
    return count


def has_earlier_versions(session: Session, name: bytes) -> bool:
    """Return whether a file has any earlier version or deletion."""
    with suppress(NoSuchFileError, DeniedError):
        newest = versions_in(run(session.call(ListVersions(name, 2))))
        return any(each.kind is not VersionKind.CURRENT for each in newest)
    return False


def _among_kept(session: Session, renamed: Version) -> bytes | None:
    """Search the file's folder, and then ever wider folders."""
    folder = renamed.name
    wanted = (renamed.file.identity, renamed.file.renamed_us)
    while folder:
        folder = folder[: folder.rfind(b"/", 0, -1) + 1]
        listed = versions_in(run(session.call(ListAllVersions(_SEARCHED_MAX, prefix=folder))))
        for each in listed:
            if each.id < renamed.id and (each.file.identity, each.replaced_us) == wanted:
                return each.name
        if len(listed) == _SEARCHED_MAX:
            break
    return None


def _in_history(session: Session, renamed: Version) -> bytes | None:
    events = run(events_between(session, b"", renamed.id, renamed.id + BY_PREFIX_FILES_MAX))
    following = dropwhile(lambda event: event.kind == EventKind.WRITE, events)
    deletions = [*takewhile(lambda event: event.kind == EventKind.DELETE, following)]
    if [each.version for each in deletions] != [renamed.id + 1]:  # A whole folder may have been renamed.
        deletions = [each for each in deletions if basename(each.name) == basename(renamed.name)]
    return deletions[0].name if len(deletions) == 1 else None
