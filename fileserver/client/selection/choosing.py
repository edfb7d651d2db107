"""Resolves a prefix, patterns and an instant to the files that a command works on."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Final, TypeAlias

from fileserver.client.arguments import When
from fileserver.client.errors import DeniedError, NoSuchFileError, lacks_permission
from fileserver.client.history.past import AnySession, check_known, explaining_gaps, find_instant, list_known
from fileserver.client.history.removals import Removals, find_removals
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.selection.paths import parent_of
from fileserver.client.session import expect, files_in
from fileserver.model.answers import Details
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import At, Unknown
from fileserver.model.locks.lock_marks import is_announcement, is_lock, was_lock
from fileserver.model.names import FIRST_SUFFIX, is_too_long, path_of, up_to_slash
from fileserver.model.queries import Info, ListFiles, ListRules

_IsLock: TypeAlias = Callable[[Name, File], bool]
_NONE: Final = Exclusions()


class Selection:
    """The files that one argument of a command stands for. They are sorted out lazily, since a revert needs few."""

    def __init__(self, listing: Mapping[Name, File], top: Name, exclusions: Exclusions, skips: _IsLock) -> None:
        """``top`` is the folder at which the patterns begin."""
        self.names: Final = listing.keys()
        """Every name that is taken, whether its file is chosen or not. Empty if the argument has matched nothing."""
        self.unknown = Unknown()
        """What is left out because its state at the instant isn't known."""
        self._listing: Final = listing
        self._top_bytes: Final = len(path_of(top))
        self._exclusions: Final = exclusions
        self._skips: Final = skips

    @cached_property
    def files(self) -> dict[Name, File]:
        """The chosen files, without their content."""
        skipped = self.skipped
        data = {name: file for name, file in self._listing.items() if name not in skipped}
        if not self._exclusions.patterns:
            return data
        return {name: file for name, file in data.items() if self.relative(name) not in self._exclusions}

    @cached_property
    def skipped(self) -> dict[Name, File]:
        """The locks, even if they are also excluded."""
        return {name: file for name, file in self._listing.items() if self._skips(name, file)}

    @cached_property
    def excluded(self) -> dict[Name, File]:
        """The data that the patterns leave alone."""
        return {name: self._listing[name] for name in self.names - self.files.keys() - self.skipped.keys()}

    def get(self, name: Name) -> File | None:
        """Return the file with a name, if it is chosen."""
        return None if self.leaves_alone(name) else self._listing.get(name)

    def leaves_alone(self, name: Name) -> bool:
        """Return whether a name is excluded, or belongs to a lock."""
        file = self._listing.get(name)
        if file is not None and self._skips(name, file):
            return True
        return bool(self._exclusions.patterns) and self.relative(name) in self._exclusions

    def announcements(self) -> dict[Name, File]:
        """Return the skipped files that are announcements, unless they are excluded."""
        files = {name: file for name, file in self.skipped.items() if self.relative(name) not in self._exclusions}
        return {name: file for name, file in files.items() if is_announcement(file)}

    def touched(self) -> dict[Name, File]:
        """Return the chosen files that a touch has given their deadlines under a rule."""
        candidates = ((name, file) for name, file in self._listing.items() if file.deadline_us and file.origin)
        return {name: file for name, file in candidates if Origin(*file.origin).deadline_since and self.get(name)}

    def relative(self, name: Name) -> bytes:
        """Return a path as the patterns see it."""
        return path_of(name)[self._top_bytes :]


async def select(
    session: AnySession,
    prefix: Name,
    exclusions: Exclusions = _NONE,
    *,
    at: When | None = None,
    skips_unknown: bool = False,
    top: Name | None = None,
) -> Selection:
    """Return the files with a prefix as they are at one instant, by default now.

    Patterns begin at the folder ``top``, by default after the prefix's last slash. Files that the user may not read are
    silently missing, so ask `may_read_all` before concluding that a file doesn't exist.

    Raises:
        UnknownPastError: a file that isn't excluded is unknown at that instant, and ``skips_unknown`` is false.
        DeniedError: the user may read no name with the prefix.
    """
    query = ListFiles(prefix, with_details=True)
    if top is None:
        top = up_to_slash(prefix)
    if at is None:
        return Selection(dict(files_in(await session.call(query))), top, exclusions, _is_lock_now)
    if not isinstance(at, int):
        at = (await find_instant(session, prefix, at, is_prefix=True, partly=True)).version
    listing = dict(files_in(await list_known(session, query, at)))
    selection = Selection(listing, top, exclusions, await _find_past_locks(session, prefix, listing))
    selection.unknown = await check_known(
        session, prefix, at, lambda name: exclusions.covers(selection.relative(name)), skips=skips_unknown
    )
    return selection


async def select_file(
    session: AnySession, name: Name, exclusions: Exclusions = _NONE, *, at: int | None = None, takes_lock: bool = False
) -> Selection:
    """Like `select`, for the one file with a name. With ``takes_lock``, even a lock is chosen."""
    listing = {}
    with suppress(NoSuchFileError):
        if at is None:
            reply = await session.call(Info(name))
        else:
            async with explaining_gaps(session, name, at, is_prefix=False):
                reply = await session.call(Info(name, version=At(at)))
        listing[name] = expect(Details, reply).file
    skips: _IsLock = _is_lock_now
    if takes_lock:
        skips = _never
    elif at is not None:
        skips = await _find_past_locks(session, name, listing)
    return Selection(listing, parent_of(name), exclusions, skips)


def _is_lock_now(_name: Name, file: File) -> bool:
    return is_lock(file)


def _never(_name: Name, _file: File) -> bool:
    return False


async def _find_past_locks(session: AnySession, prefix: Name, listing: Mapping[Name, File]) -> _IsLock:
    """Return a test for locks among past versions. These show no deadline, so look up what they have recorded."""
    marked = {name: file.version for name, file in listing.items() if file.attributes and was_lock(file)}
    removals = Removals()
    with suppress(DeniedError):  # Then the mark alone counts.
        removals = await find_removals(session, prefix, marked)
    return lambda name, file: is_lock(file) if removals.began_permanent(name) else was_lock(file)


async def may_read_all(session: AnySession, prefix: Name, *, counts_public: bool = False) -> bool:
    """Return whether the user may read the whole prefix. Otherwise listings, dumps and watches leave out files.

    ``counts_public`` accepts a bucket that everybody may list, which is enough only for listings of the present.
    """
    # A query is denied only if no name with its prefix is readable. So ask below any permission for a subfolder.
    probe = prefix if is_too_long(prefix + FIRST_SUFFIX) else prefix + FIRST_SUFFIX
    try:
        await session.call(ListFiles(probe, limit=1) if counts_public else ListRules(probe))
    except DeniedError as error:
        if not lacks_permission(error):
            raise
        return False
    return True
