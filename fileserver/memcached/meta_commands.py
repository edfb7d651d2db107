"""The meta commands: mg, ms, md, ma and mn, whose flags say what to do and what to return.

A file can be *stale* (`md` with I) or *claimed*: one client was told to replace it, and the others shall wait for that.
Both end with the next write. The store keeps them with the client's flags.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

import attrs

from fileserver.connections.requests.conversation import Answer
from fileserver.memcached import storing
from fileserver.memcached.calls import (
    CLIENT_FLAGS,
    Change,
    Lookup,
    Reply,
    Step,
    answer,
    error_reply,
    refusal_in,
)
from fileserver.memcached.classic_commands import Parse, ParseStorage
from fileserver.memcached.fields import BadLine
from fileserver.memcached.meta_line import MetaLine, seconds_left
from fileserver.protocol.requests import Request
from fileserver.store.commands import (
    ADD,
    ANY_VERSION,
    CAS,
    DELETE,
    EXPIRE_NOW,
    EXTEND,
    FETCH,
    FLAGS,
    FLAGS_MAX,
    KEEP_EXPTIME,
    MAX_EXPTIME_SECONDS,
    PREPEND,
    Name,
    Refusal,
    Result,
)
from fileserver.store.contents import Content
from fileserver.store.records import FlaggedRecord, Record

_STALE: Final = 1 << 32
_CLAIMED: Final = 1 << 33
_MODES: Final = {
    b"S": storing.SET,
    b"E": storing.ADD,
    b"R": storing.REPLACE,
    b"A": storing.APPEND,
    b"P": storing.BEFORE,
}
_OF_EXISTING: Final[Mapping[int, bytes]] = {Refusal.NOT_FOUND: b"NF", Refusal.VERSION: b"EX"}
_SIGNS: Final = {b"I": b"+", b"+": b"+", b"D": b"-", b"-": b"-"}


def _version_only(version: int) -> FlaggedRecord:
    return FlaggedRecord(Record(version, 0, 0, b""), 0)


def _refused(line: MetaLine, refusal: int) -> Reply:
    """Return the reply to an md or ma that was refused."""
    return line.reply(_OF_EXISTING[refusal]) if refusal in _OF_EXISTING else error_reply(refusal)


def _mark(name: Name, flags: int, kept: int) -> tuple[int | bytes, ...]:
    return FLAGS, name, flags, kept, b""


def _with_old_expiry(command: Callable[[MetaLine], Step], line: MetaLine) -> Step:
    """Look up when the file expires before the command changes that, if its flags need it."""

    def reply(files: Sequence[FlaggedRecord | None], clock_us: int) -> Step:
        return command(line if files[0] is None else attrs.evolve(line, old_seconds=seconds_left(files[0], clock_us)))

    return Lookup((line.name,), reply) if line.looks_before_touching else command(line)


def _create(
    line: MetaLine, exptime: int, flags: int, content: Content, done: Callable[[int], Reply], again: Callable[[], Step]
) -> Step:
    """Create the file that a command has missed, and pass its version to ``done``. Retry if somebody was faster."""

    def reply(results: Sequence[Result], _: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, int):
            return done(result)
        refusal = refusal_in(result)
        if refusal == Refusal.NOT_FOUND:
            return done(0)  # It has expired already, so nothing was stored.
        return again() if refusal == Refusal.VERSION else error_reply(refusal)

    request = storing.store_request(storing.ADD, line.name, exptime, flags, content, 0)
    return Change((request,), reply, has_steps=True)


# mg


def _get(line: MetaLine) -> Step:
    """Look the file up, and touch it if T says so."""
    if "T" not in line.flags:
        return Lookup((line.name,), lambda found, clock_us: _got(line, found[0], clock_us))

    def reply(results: Sequence[Result], clock_us: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, FlaggedRecord) or refusal_in(result) == Refusal.NOT_FOUND:
            return _got(line, result if isinstance(result, FlaggedRecord) else None, clock_us)
        return error_reply(refusal_in(result))

    request = Request(FETCH, line.name, ANY_VERSION, line.numbers["T"], b"")
    return Change((request,), reply, has_steps=True)


def _got(line: MetaLine, found: FlaggedRecord | None, clock_us: int) -> Reply | Step:
    """Reply to an mg, or claim the file if it has to be replaced soon."""
    if found is None:
        if "N" in line.flags:
            won = partial(line.created, content=b"", marks=b" W")
            return _create(line, line.exptime_if_new, _CLAIMED, b"", won, partial(_with_old_expiry, _get, line))
        return b"" if "q" in line.flags else line.reply(b"EN")
    stale = b" X" if found.flags & _STALE else b""
    if found.flags & _CLAIMED:
        return line.reply(b"HD", found, clock_us, b" Z" + stale)
    if stale or ("R" in line.flags and 0 <= line.seconds_seen_by("R", found, clock_us) < line.numbers["R"]):
        if line.numbers.get("T") == EXPIRE_NOW:
            return line.reply(b"HD", found, clock_us, stale + b" W")  # No file is left to claim.
        return _claim(line, found.record.version, stale)
    return line.reply(b"HD", found, clock_us)


def _claim(line: MetaLine, version: int, stale: bytes) -> Step:
    """Tell this client that it shall replace the file, unless another one has been told that meanwhile."""

    def reply(results: Sequence[Result], clock_us: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, FlaggedRecord):
            return line.reply(b"HD", result, clock_us, b" Z" + stale if result.flags & _CLAIMED else stale + b" W")
        if refusal_in(result) in (Refusal.VERSION, Refusal.NOT_FOUND):
            return _get(line)
        return error_reply(refusal_in(result))

    commands = _mark(line.name, _CLAIMED, FLAGS_MAX)
    request = Request(FETCH, line.name, version, KEEP_EXPTIME, b"", None, commands)
    return Change((request,), reply, has_steps=True)


# ms


def _store(line: MetaLine, max_file_bytes: int) -> Callable[[Content], Change]:
    mode = _MODES.get(line.flags.get("M", b"S"))
    if mode is None:
        raise BadLine("invalid mode for ms M token")
    if "C" in line.flags and mode is not storing.ADD:
        replacing = storing.replace_version(line.version)
        mode = replacing if mode in (storing.SET, storing.REPLACE) else mode._replace(version=line.version)
    flags, exptime = line.numbers.get("F", 0), line.numbers.get("T", 0)
    return lambda content: _storing(line, mode, exptime, flags, content, max_file_bytes)


def _storing(
    line: MetaLine, mode: storing.Mode, exptime: int, flags: int, content: Content, max_file_bytes: int
) -> Change:
    again = partial(_storing, line, mode, exptime, flags, content, max_file_bytes)
    creates = "N" in line.flags and mode.operation in (EXTEND, PREPEND)
    invalidates = "I" in line.flags and mode.operation == CAS and mode.version > 0

    def stored(version: int) -> Reply:
        return b"" if "q" in line.flags else line.reply(b"HD", _version_only(version))

    def store_as_stale(files: Sequence[FlaggedRecord | None], clock_us: int) -> Step:
        """Replace a file that is newer than the client's, but keep its expiry and its claim."""
        found = files[0]
        if found is None:
            return again()
        replacing = storing.replace_version(found.record.version)
        marked = flags | _STALE | found.flags & _CLAIMED
        return _storing(line, replacing, max(seconds_left(found, clock_us), 0), marked, content, max_file_bytes)

    def reply(results: Sequence[Result], _: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, int):
            return stored(result)
        refusal = refusal_in(result)
        outcome = mode.outcomes.get(refusal)
        if creates and refusal == Refusal.NOT_FOUND:
            return _create(line, line.numbers["N"], flags, content, stored, again)
        if invalidates and refusal == Refusal.VERSION and result[1] > line.version:
            return Lookup((line.name,), store_as_stale)
        if outcome is None:
            return error_reply(refusal)
        return stored(0) if outcome == storing.STORED else line.reply(outcome, _version_only(0))

    request = storing.store_request(mode, line.name, exptime, flags, content, max_file_bytes)
    return Change((request,), reply, has_steps=creates or invalidates)


# md


def _delete(line: MetaLine) -> Step:
    """Delete the file; with I, mark it as stale instead, which gives it a new version."""
    version, exptime = line.version, line.numbers.get("T", KEEP_EXPTIME)
    invalidates = "I" in line.flags

    def reply(results: Sequence[Result], _: int) -> Reply | Step:
        result = results[0]
        if refusal_in(result):
            return _refused(line, refusal_in(result))
        if invalidates and exptime != KEEP_EXPTIME and isinstance(result, int):
            touch = Request(FETCH, line.name, result, exptime, b"")
            return Change((touch,), lambda _results, _clock_us: done)
        return done

    done = b"" if "q" in line.flags else line.reply(b"HD")
    request = Request(DELETE, line.name, version, 0, b"")
    if invalidates:
        mark = _mark(line.name, _STALE, CLIENT_FLAGS)
        request = Request(EXTEND, line.name, version, MAX_EXPTIME_SECONDS, b"", None, mark)
    return Change((request,), reply, has_steps=invalidates)


# ma


def _count(line: MetaLine) -> Step:
    """Add to a number, or create it if N says so."""
    sign = _SIGNS[line.flags.get("M", b"I")]
    difference, initial = line.numbers.get("D", 1), line.numbers.get("J", 0)
    exptime = line.numbers.get("T", KEEP_EXPTIME)

    def created(version: int) -> Reply:
        return b"" if "q" in line.flags else line.created(version, b"%d" % initial)

    def reply(results: Sequence[Result], clock_us: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, FlaggedRecord):
            done = b"" if "q" in line.flags else line.reply(b"HD", result, clock_us)
            if exptime == EXPIRE_NOW:
                delete = Request(DELETE, line.name, result.record.version, 0, b"")
                return Change((delete,), lambda _results, _clock_us: done)
            return done
        refusal = refusal_in(result)
        if refusal == Refusal.NOT_FOUND and "N" in line.flags:
            again = partial(_with_old_expiry, _count, line)
            return _create(line, line.exptime_if_new, 0, b"%d" % initial, created, again)
        return _refused(line, refusal)

    seconds = 1 if exptime == EXPIRE_NOW else exptime  # `ADD` can't delete the file; the next step does.
    request = Request(ADD, line.name, line.version, seconds, b"%b%d" % (sign, difference))
    return Change((request,), reply, has_steps="N" in line.flags or exptime == EXPIRE_NOW)


def _checked_count(line: MetaLine) -> Step:
    if line.flags.get("M", b"I") not in _SIGNS:
        raise BadLine("invalid mode for ma M token")
    return _with_old_expiry(_count, line)


def _parsed(returned: str, call: Callable[[MetaLine], Step], words: Sequence[bytes], now: float) -> Step:
    """Parse a line without a value."""
    return call(MetaLine.parse(words[1], words[2:], returned, now))


def _parsed_store(words: Sequence[bytes], now: float, max_file_bytes: int) -> Callable[[Content], Change]:
    return _store(MetaLine.parse(words[1], words[3:], "c", now), max_file_bytes)


def _no_op(_words: Sequence[bytes], _: float) -> Answer:
    return answer(b"MN\r\n")


COMMANDS: Final[Mapping[bytes, tuple[int, int | None, Parse]]] = {
    b"mg": (2, None, partial(_parsed, "cfhlstv", partial(_with_old_expiry, _get))),
    b"md": (2, None, partial(_parsed, "", _delete)),
    b"ma": (2, None, partial(_parsed, "ctv", _checked_count)),
    b"mn": (1, None, _no_op),
}
STORAGE_COMMANDS: Final[Mapping[bytes, tuple[int, int | None, int, ParseStorage]]] = {
    b"ms": (3, None, 2, _parsed_store)
}
"""Both are tables like those of :mod:`fileserver.memcached.classic_commands`."""
