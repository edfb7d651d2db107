"""Finds the version that stands for an instant of the past, and explains why an instant isn't known."""

from __future__ import annotations

import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, Protocol

from fileserver.client.arguments import DateOfAge, When, check_when
from fileserver.client.core.messages import Reply, expect, files_in, rule_set_in
from fileserver.client.errors import DeniedError, GoneError, NoSuchFileError, UnknownPastError
from fileserver.client.results import Instant
from fileserver.client.session import status_in
from fileserver.model.answers import FoundInstant
from fileserver.model.commands import SetRule
from fileserver.model.files import Name, date_of
from fileserver.model.keeping.kept import AGE_US_MAX, At, Partly, RuleState, Unknown
from fileserver.model.names import is_too_long, text_of, up_to_slash
from fileserver.model.queries import FindInstant, GetStatus, Info, ListFiles, ListRules
from fileserver.model.values import replace
from fileserver.protocol.requests import Request

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
NAMED_MAX: Final = 10
"""How many unknown files the text of an error names."""


class AnySession(Protocol):
    """A session of the client or of the gateway."""

    def call(self, request: Request, /) -> Awaitable[Reply]:
        """Return the reply to a request."""

    def sleep(self, seconds: float, /) -> Awaitable[None]:
        """Pause between requests."""


class Located(NamedTuple):
    """What a name stood for at an instant."""

    name: Name
    """The name of a file, or of a folder with its slash."""
    instant: Instant
    existed: bool


def is_folder_name(name: Name) -> bool:
    """Return whether a name is that of a folder. The top folder's is empty."""
    return not name or name.endswith(b"/")


async def find_instant(session: AnySession, name: Name, at: When, *, is_prefix: bool, partly: bool = False) -> Instant:
    """Return the last change of a file or prefix up to a version or a date.

    Raises UnknownPastError. With ``partly``, the result names the unknown files of a prefix instead.
    """
    when = check_when(at)
    async with explaining_gaps(session, name, when, is_prefix=is_prefix):
        try:
            return await _ask(session, name, when, is_prefix=is_prefix)
        except GoneError:
            if partly and is_prefix:
                instant = await _ask_partly(session, name, when)
                if instant is not None:
                    return instant
            raise


async def version_at(session: AnySession, name: Name, at: When, *, is_prefix: bool) -> int:
    """Return the version to send for an instant. Only a date takes a request."""
    when = check_when(at)
    if isinstance(when, int):
        return when
    instant = await find_instant(session, name, when, is_prefix=is_prefix)
    return instant.version


async def cluster_date_us(session: AnySession, at: When) -> int:
    """Return the date on the cluster's calendar that a date or an age stands for; 0 for a version."""
    when = check_when(at)
    if isinstance(when, int):
        return 0
    if isinstance(when, DateOfAge):
        when -= await _own_skew(session)
    return max((when - _EPOCH) // timedelta(microseconds=1), 0)


async def _own_skew(session: AnySession) -> timedelta:
    """Return how far this machine's clock is ahead of the cluster's date, if it is clearly wrong."""
    from fileserver.model.health.skew import TOLERANCE_US  # noqa: PLC0415 - few programs need it

    before = datetime.now(UTC)
    text = status_in(await session.call(GetStatus())).date
    after = datetime.now(UTC)
    tolerance = timedelta(microseconds=TOLERANCE_US)
    date = datetime.fromisoformat(text) if text else before
    return timedelta() if before - tolerance <= date <= after + tolerance else after - date


async def _ask(
    session: AnySession, name: Name, when: int | datetime, *, is_prefix: bool, partly: bool = False
) -> Instant:
    if isinstance(when, datetime) and not isinstance(when, DateOfAge):
        from fileserver.client.history.stale_dates import refuse_stale_date  # noqa: PLC0415 - few programs need it

        status = status_in(await session.call(GetStatus()))
        refuse_stale_date(when, status, datetime.now(UTC))
    number = when if isinstance(when, int) else await cluster_date_us(session, when)
    query = FindInstant(Partly(number) if partly else number, isinstance(when, datetime), is_prefix, name)
    found = expect(FoundInstant, await session.call(query))
    return Instant(found.instant.version, date_of(found.instant.date_us), found.unknown or Unknown())


async def _ask_partly(session: AnySession, prefix: Name, when: int | datetime) -> Instant | None:
    """Return None if no part is known."""
    with suppress(GoneError):
        return await _ask(session, prefix, when, is_prefix=True, partly=True)
    return None


async def list_known(session: AnySession, query: ListFiles, version: int) -> Reply:
    """List the files that are known at a version. Call `check_known` afterwards, since versions can go at any time."""
    async with explaining_gaps(session, query.prefix, version, is_prefix=True):
        try:
            return await session.call(replace(query, at=version, with_details=True))
        except GoneError:
            return await session.call(replace(query, at=Partly(version), with_details=True))


async def check_known(
    session: AnySession,
    prefix: Name,
    version: int,
    is_excluded: Callable[[Name], bool] = lambda _: False,
    *,
    skips: bool,
) -> Unknown:
    """Return the unknown files that aren't excluded. Unless the caller skips them, raise UnknownPastError for any.

    For a folder, ``is_excluded`` tells whether all of its files are.
    """
    try:
        await _ask(session, prefix, version, is_prefix=True)
    except GoneError as error:
        instant = await _ask_partly(session, prefix, version)
        names, prefixes = instant.unknown if instant else Unknown()
        unknown = Unknown(
            tuple(name for name in names if not is_excluded(name)),
            tuple(each for each in prefixes if not is_excluded(up_to_slash(each))),
        )
        if instant is None or (unknown and not skips):
            raise await _explained(session, prefix, error, unknown, is_prefix=True) from None
        return unknown
    return Unknown()


def unknown_texts(unknown: Unknown) -> list[str]:
    """Describe each unknown file, and each prefix that may have more of them."""
    others = (f"perhaps files in {each.decode('utf-8', 'replace') or 'any folder'}" for each in unknown.prefixes)
    return [*(name.decode() for name in unknown.names), *others]


def skipping_notes(unknown: Unknown) -> list[str]:
    """Return a line for each unknown file that a command leaves alone."""
    return [f"skipped, because the state at that instant isn't known: {text}" for text in unknown_texts(unknown)]


@asynccontextmanager
async def explaining_gaps(session: AnySession, name: Name, at: When, *, is_prefix: bool) -> AsyncIterator[None]:
    """Turn a GoneError of the block into an UnknownPastError, which says what isn't known, and until when."""
    try:
        yield
    except UnknownPastError:
        raise
    except GoneError as error:
        instant = await _ask_partly(session, name, check_when(at)) if is_prefix else None
        unknown = instant.unknown if instant else Unknown()
        raise await _explained(session, name, error, unknown, is_prefix=is_prefix) from None


async def _explained(
    session: AnySession, name: Name, error: GoneError, unknown: Unknown, *, is_prefix: bool
) -> UnknownPastError:
    subject = text_of(name) or "the top folder"
    since = None
    if await has_rule(session, name):
        since = Instant(error.version, None)
        with suppress(GoneError):  # More versions may have been removed in the meantime.
            since = await _ask(session, name, error.version, is_prefix=is_prefix)
        text = f"{subject} is completely known only from {since} on: choose that or a later instant"
        if texts := unknown_texts(unknown):
            more = f" and {len(texts) - NAMED_MAX:,} more" if len(texts) > NAMED_MAX else ""
            text += f", or use --skip-unknown to leave out what isn't known: {', '.join(texts[:NAMED_MAX])}{more}"
    else:
        from fileserver.client.explicit_prefixes import starred  # noqa: PLC0415 - few programs need it

        folder = name
        if not is_prefix and b"/" in name:
            folder = up_to_slash(name)
        command = f"quintet-fs keep {shlex.quote(text_of(starred(folder)))} --days 30"
        text = (
            f"no rule keeps the versions of {subject}, so it is known only as it is now, from version "
            f"{error.version} on; to keep them in future, run {command}"
        )
    explained = UnknownPastError(text, error.version, since)
    explained.error = error.error
    explained.escaped_name = text_of(name)
    explained.unknown = unknown
    return explained


async def has_rule(session: AnySession, name: Name) -> bool:
    """Return whether a rule covers a name or prefix, even one that has ended."""
    return any(name.startswith(rule.prefix) for rule in rule_set_in(await session.call(ListRules(name))).rules)


async def leave_out_command(session: AnySession, prefix: Name) -> SetRule:
    """Return the command that suspends keeping for a prefix. Raises NoSuchFileError if nothing is kept there."""
    rules = rule_set_in(await session.call(ListRules(prefix))).rules
    covering = [rule for rule in rules if prefix.startswith(rule.prefix)]
    in_force = max((rule for rule in covering if rule.state is not RuleState.ENDED), default=None)
    if in_force is None:
        net = status_in(await session.call(GetStatus())).safety_net
        if net is None or not net.days:
            raise NoSuchFileError(f"no rule covers {text_of(prefix)!r}, so nothing is kept there")
    # No version may go sooner than before. Ended rules still limit what they have kept.
    limiting = [rule for rule in covering if in_force is None or rule >= in_force]
    age_us = _loosest([rule.age_us for rule in limiting])
    versions = _loosest([rule.versions for rule in limiting])
    if not age_us and not versions:  # Without any limit, tombstones would pile up.
        age_us = AGE_US_MAX
    return SetRule(prefix, int(RuleState.SUSPENDED), age_us, versions)


def _loosest(limits: Sequence[int]) -> int:
    """Return the limit that keeps most. 0 means no limit."""
    return 0 if 0 in limits else max(limits, default=0)


async def locate(session: AnySession, name: Name, at: When, *, prefers_folder: bool, skips_unknown: bool) -> Located:
    """Find out whether a name was a file or a folder at an instant. Raises UnknownPastError and DeniedError.

    A folder may be only partly known, so use `list_known` and `check_known` for its files.
    """
    when = check_when(at)
    folder = name if is_folder_name(name) else name + b"/"
    try:
        return await _locate_known(session, name, when, prefers_folder=prefers_folder)
    except UnknownPastError as error:
        if not error.known_since and not skips_unknown:
            raise
        instant = await _ask_partly(session, folder, when)
        if instant is not None:
            has_files = bool(files_in(await list_known(session, ListFiles(folder, limit=1), instant.version)))
            if has_files or instant.unknown.names or folder == name:
                return Located(folder, instant, existed=has_files or bool(instant.unknown))
        raise


async def _locate_known(session: AnySession, name: Name, when: int | datetime, *, prefers_folder: bool) -> Located:
    names = [name]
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
            if error.known_since:
                gaps.append(error)
            else:
                others.append(error)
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
        raise next(error for error in unruled if error.escaped_name.endswith("/") is is_folder)
    if unruled:
        raise unruled[0]
    raise others[0]


async def _existed(session: AnySession, name: Name, version: int) -> bool:
    async with explaining_gaps(session, name, version, is_prefix=is_folder_name(name)):
        if is_folder_name(name):
            return bool(files_in(await session.call(ListFiles(name, limit=1, with_details=True, at=version))))
        with suppress(NoSuchFileError):
            await session.call(Info(name, version=At(version)))
            return True
    return False
