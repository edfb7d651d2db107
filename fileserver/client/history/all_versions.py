"""Lists the versions of a file or a folder, with one request for each page."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, takewhile
from typing import Final

from fileserver.client.errors import DeniedError, NoSuchFileError
from fileserver.client.session import Session, run, versions_in
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.kept import Version, VersionKind
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListAllVersions, ListVersions
from fileserver.model.values import replace

PAGE_VERSIONS: Final = 5000


def folder_versions(session: Session, prefix: Name, *, only_net: bool = False) -> Iterator[Version]:
    """Yield current versions, kept versions and tombstones, or else the versions that only the safety net has.

    Pages may show different instants. Raises ClientError.
    """
    return _paged(session, ListAllVersions(PAGE_VERSIONS, prefix=prefix, only_net=only_net))


def file_versions(session: Session, name: Name, *, only_net: bool = False) -> Iterator[Version]:
    """Yield what `folder_versions` does for one file, newest first. Raises ClientError."""
    query = ListAllVersions(1, prefix=name, start=name, before=VERSION_MAX - 1, only_net=only_net)
    return takewhile(lambda each: each.name == name, _paged(session, query))


def version_pages(session: Session, name: Name, limit: int) -> Iterator[list[Version]]:
    """Yield a file's versions, including those in the history, newest first. Raises NoSuchFileError."""
    before = VERSION_MAX
    while True:
        page = versions_in(run(session.call(ListVersions(name, limit, before))))
        yield page
        if len(page) < limit:
            return
        before = page[-1].file.version


def readable_versions(session: Session, name: Name, limit: int = PAGE_VERSIONS) -> Iterator[Version]:
    """Yield the versions in `version_pages`; none if the file is unknown, or the user may not read it."""
    with suppress(NoSuchFileError, DeniedError):
        yield from chain.from_iterable(version_pages(session, name, limit))


def has_earlier_versions(session: Session, name: Name) -> bool:
    """Return whether a file has any earlier version or deletion."""
    return any(each.kind is not VersionKind.CURRENT for each in readable_versions(session, name, 2))


def deleted_files(session: Session, name: Name) -> Iterator[Version] | None:
    """Return the newest kept version of each deleted file in a folder, or else of the file with this name.

    A file that was renamed isn't deleted. Return None if there is no such folder or file, and nothing is
    kept of one. Raises ClientError.
    """
    prefix = name and name.removesuffix(b"/") + b"/"
    if not name or has_versions(session, prefix) or first_deleted(session, prefix):
        found = _paged(session, ListAllVersions(PAGE_VERSIONS, only_deleted=True, prefix=prefix))
        return (each for each in found if not (each.is_moved or each.name.endswith(b"/")))
    first = first_deleted(session, name)
    if first is not None and first.name == name:
        return iter([] if first.is_moved else [first])
    return None if next(file_versions(session, name), None) is None else iter(())


def first_deleted(session: Session, prefix: Name) -> Version | None:
    """Return the last version of the first deleted file with a prefix, whether a rule or the safety net has it."""
    if is_too_long(prefix):
        return None
    # Lists are in order of path, in which 50%20off precedes its prefix 50%.
    query = ListAllVersions(1, only_deleted=True, prefix=prefix, start=prefix, before=VERSION_MAX - 1)
    return next(iter(versions_in(run(session.call(query)))), None)


def has_versions(session: Session, prefix: Name) -> bool:
    """Return whether a folder has a file, a kept version or a tombstone. Raises ClientError."""
    return not is_too_long(prefix) and bool(versions_in(run(session.call(ListAllVersions(1, prefix=prefix)))))


def _paged(session: Session, query: ListAllVersions) -> Iterator[Version]:
    """Short pages grow, so a caller that stops early has paid in proportion to what it has read."""
    while True:
        page = versions_in(run(session.call(query)))
        # The list of deleted files ignores `before`, and so repeats the file at which it resumes.
        is_resumed = query.only_deleted and query.before != VERSION_MAX
        yield from (each for each in page if not (is_resumed and each.name == query.start))
        if len(page) < query.limit:
            return
        query = replace(query, limit=min(query.limit * 8, PAGE_VERSIONS), start=page[-1].name, before=page[-1].id)
