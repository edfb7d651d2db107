"""Finds the version that stands for an instant of the past, and explains why an instant isn't known."""

from __future__ import annotations

import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from fileserver.client.arguments import When, check_when
from fileserver.client.core.messages import expect, files_in, rule_set_in
from fileserver.client.core.session import Session
from fileserver.client.errors import DeniedError, GoneError, NoSuchFileError, UnknownPastError
from fileserver.client.results import Instant
from fileserver.model.answers import FoundInstant
from fileserver.model.files import Name
from fileserver.model.keeping.kept import At
from fileserver.model.names import is_too_long
from fileserver.model.queries import FindInstant, Info, ListFiles, ListRules
from fileserver.protocol.details import date_of

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class Located(NamedTuple):
    """What a name stood for at an instant."""

    name: Name
    """The name of a file, or of a folder with its slash."""
    instant: Instant
    existed: bool


def is_folder_name(name: Name) -> bool:
    """Return whether a name is that of a folder. The top folder's is empty."""
    return not name or name.endswith(b"/")


async def find_instant(session: Session, name: Name, at: When, *, is_prefix: bool) -> Instant:
    """Return the last change of a file or prefix up to a version or a date. Raises UnknownPastError."""
    async with explaining_gaps(session, name, is_prefix=is_prefix):
        return await _ask(session, name, check_when(at), is_prefix=is_prefix)


async def version_at(session: Session, name: Name, at: When, *, is_prefix: bool) -> int:
    """Return the version to send for an instant. Only a date takes a request."""
    when = check_when(at)
    return when if isinstance(when, int) else (await find_instant(session, name, when, is_prefix=is_prefix)).version


async def _ask(session: Session, name: Name, when: int | datetime, *, is_prefix: bool) -> Instant:
    number = when if isinstance(when, int) else max((when - _EPOCH) // timedelta(microseconds=1), 0)
    reply = await session.call(FindInstant(number, isinstance(when, datetime), is_prefix, name))
    version, date_us = expect(FoundInstant, reply).instant
    return Instant(version, date_of(date_us))


@asynccontextmanager
async def explaining_gaps(session: Session, name: Name, *, is_prefix: bool) -> AsyncIterator[None]:
    """Turn a GoneError of the block into an UnknownPastError, which says from when on the past is known."""
    try:
        yield
    except UnknownPastError:
        raise
    except GoneError as error:
        subject = name.decode("utf-8", "replace") or "the top folder"
        if await has_rule(session, name):
            since = Instant(error.version, None)
            with suppress(GoneError):  # More versions may have been removed in the meantime.
                since = await _ask(session, name, error.version, is_prefix=is_prefix)
            text = f"{subject} is completely known only from {since} on: choose that or a later instant"
            explained = UnknownPastError(text, error.version, since)
        else:
            folder = name if is_prefix else name[: name.rfind(b"/") + 1] or name
            command = f"bin/fs keep {shlex.quote(folder.decode('utf-8', 'replace'))} --days 30"
            text = (
                f"no rule keeps the versions of {subject}, so it is known only as it is now, from version "
                f"{error.version} on; to keep them in future, run {command}"
            )
            explained = UnknownPastError(text, error.version, None)
        explained.error, explained.name = error.error, name.decode("utf-8", "replace")
        raise explained from None


async def has_rule(session: Session, name: Name) -> bool:
    """Return whether a rule covers a name or prefix, even one that has ended."""
    return any(name.startswith(rule.prefix) for rule in rule_set_in(await session.call(ListRules(name))).rules)


async def locate(session: Session, name: Name, at: When, *, prefers_folder: bool) -> Located:
    """Find out whether a name was a file or a folder at an instant. Raises UnknownPastError and DeniedError."""
    when, names = check_when(at), [name]
    if not is_folder_name(name) and not is_too_long(name + b"/"):
        names.insert(0 if prefers_folder else 1, name + b"/")
    absent: list[Located] = []
    gaps: list[UnknownPastError] = []
    others: list[UnknownPastError | DeniedError] = []
    for each in names:
        try:
            instant = await find_instant(session, each, when, is_prefix=is_folder_name(each))
            if await _existed(session, each, instant.version):
                return Located(each, instant, existed=True)
            absent.append(Located(each, instant, existed=False))
        except UnknownPastError as error:
            (gaps if error.known_since else others).append(error)
        except DeniedError as error:
            others.append(error)
    if gaps:
        raise max(gaps, key=lambda error: error.version)
    # Neither a rule nor a permission for conf/ includes conf, so the answer for one of the two is enough.
    if absent:
        return absent[0]
    unruled = [error for error in others if isinstance(error, UnknownPastError)]
    if len(unruled) > 1:  # The error suggests a rule, which should be for what the name is now.
        is_folder = bool(files_in(await session.call(ListFiles(name + b"/", limit=1))))
        raise next(error for error in unruled if error.name.endswith("/") is is_folder)
    raise (unruled or others)[0]


async def _existed(session: Session, name: Name, version: int) -> bool:
    async with explaining_gaps(session, name, is_prefix=is_folder_name(name)):
        if is_folder_name(name):
            return bool(files_in(await session.call(ListFiles(name, limit=1, with_details=True, at=version))))
        with suppress(NoSuchFileError):
            await session.call(Info(name, version=At(version)))
            return True
    return False
