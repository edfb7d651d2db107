"""The meta commands: mg, ms, md, ma and mn, whose flags say what to do and what to return.

In memcached's words, a file can be stale (`md` with I) or won: one client was told to replace it, and the others shall
wait for that. Both end with the next write. The store keeps them with the client's flags.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

import attrs

from fileserver.model.commands import EXPIRE_NOW, KEEP_EXPTIME, Cas, Delete, Extend, Fetch, Increment, Prepend
from fileserver.model.content.contents import Content
from fileserver.model.errors import Error, NotFound, WrongVersion
from fileserver.model.files import MAX_EXPTIME_SECONDS, File, flags_of
from fileserver.model.locks.lock_marks import is_held_lock, lock_held
from fileserver.server.frontends.memcached import storing
from fileserver.server.frontends.memcached.calls import ChangeCall, Immediate, Lookup, Outcome, Step, change
from fileserver.server.frontends.memcached.classic_commands import Parse, ParseStorage, always
from fileserver.server.frontends.memcached.fields import BadLine
from fileserver.server.frontends.memcached.meta_line import MetaLine, seconds_left
from fileserver.server.frontends.memcached.replies import CLIENT_FLAGS, Reply, encode_error

_STALE: Final = 1 << 32
_WON: Final = 1 << 33
_MODES: Final = {
    b"S": storing.SET,
    b"E": storing.ADD,
    b"R": storing.REPLACE,
    b"A": storing.APPEND,
    b"P": storing.PREPEND,
}
_ANY_SIZE: Final = MAX_EXPTIME_SECONDS
"""The highest size limit that the log of every cluster version can hold."""
_SIGNS: Final = {b"I": b"+", b"+": b"+", b"D": b"-", b"-": b"-"}


def _version_only(version: int) -> File:
    return File(version, 0, 0, b"")


def _refused(line: MetaLine, error: Error) -> Reply:
    """Return the reply to an md or ma that was refused."""
    if isinstance(error, NotFound):
        return line.reply(storing.NOT_FOUND)
    return line.reply(storing.EXISTS) if isinstance(error, WrongVersion) else encode_error(error)


def _with_old_expiry(command: Callable[[MetaLine], Step], line: MetaLine) -> Step:
    """Look up when the file expires before the command changes that, if its flags need it."""

    def reply(files: Sequence[File | None], clock_us: int) -> Step:
        return command(line if files[0] is None else attrs.evolve(line, old_seconds=seconds_left(files[0], clock_us)))

    return Lookup((line.name,), reply) if line.looks_before_touching else command(line)


def _create(
    line: MetaLine, exptime: int, flags: int, content: Content, done: Callable[[int], Reply], again: Callable[[], Step]
) -> Step:
    """Create the file that a command has missed, and pass its version to ``done``. Retry if somebody was faster."""

    def reply(outcome: Outcome, _: int) -> Reply | Step:
        assert not isinstance(outcome, File), "a write returns a version"
        if isinstance(outcome, int):
            return done(outcome)
        if isinstance(outcome, NotFound):
            return done(0)  # The value has expired already, so nothing was stored.
        return again() if isinstance(outcome, WrongVersion) else encode_error(outcome)

    return change(storing.store_command(storing.ADD, line.name, exptime, flags, content, 0), reply, has_steps=True)


# mg


def _get(line: MetaLine) -> Step:
    """Look the file up, and touch it if T says so."""
    if "T" not in line.flags:
        return Lookup((line.name,), lambda found, clock_us: _got(line, found[0], clock_us))

    def reply(outcome: Outcome, clock_us: int) -> Reply | Step:
        if isinstance(outcome, (int, File, NotFound)):
            return _got(line, outcome if isinstance(outcome, File) else None, clock_us)
        return encode_error(outcome)

    return change(Fetch(line.name, line.numbers["T"]), reply, has_steps=True)


def _got(line: MetaLine, found: File | None, clock_us: int) -> Reply | Step:
    """Reply to an mg, or win the file if it has to be replaced soon."""
    if found is None:
        if "N" in line.flags:
            won = partial(line.created, content=b"", marks=b" W")
            return _create(line, line.exptime_if_new, _WON, b"", won, partial(_with_old_expiry, _get, line))
        return b"" if "q" in line.flags else line.reply(b"EN")
    flags = flags_of(found.attributes)
    stale = b" X" if flags & _STALE else b""
    if flags & _WON:
        return line.reply(b"HD", found, clock_us, b" Z" + stale)
    if stale or ("R" in line.flags and 0 <= line.seconds_seen_by("R", found, clock_us) < line.numbers["R"]):
        if line.numbers.get("T") == EXPIRE_NOW:
            return line.reply(b"HD", found, clock_us, stale + b" W")  # No file is left to win.
        return _win(line, found.version, stale)
    return line.reply(b"HD", found, clock_us)


def _win(line: MetaLine, version: int, stale: bytes) -> Step:
    """Tell this client that it shall replace the file, unless another one has been told that meanwhile."""

    def reply(outcome: Outcome, clock_us: int) -> Reply | Step:
        if isinstance(outcome, File):
            was_won = flags_of(outcome.attributes) & _WON
            return line.reply(b"HD", outcome, clock_us, b" Z" + stale if was_won else stale + b" W")
        return _get(line) if isinstance(outcome, (int, NotFound, WrongVersion)) else encode_error(outcome)

    return change(Fetch(line.name, KEEP_EXPTIME, version, add_flags=_WON), reply, has_steps=True)


# ms


def _store(line: MetaLine, max_file_bytes: int) -> Callable[[Content], ChangeCall]:
    mode = _MODES.get(line.flags.get("M", b"S"))
    if mode is None:
        raise BadLine("invalid mode for ms M token")
    if "C" in line.flags and mode is not storing.ADD:
        replacing = storing.replace_version(line.version)
        mode = replacing if mode in (storing.SET, storing.REPLACE) else mode._replace(version=line.version)
    flags = line.numbers.get("F", 0)
    exptime = line.numbers.get("T", 0)
    return lambda content: _storing(line, mode, exptime, flags, content, max_file_bytes)


def _storing(
    line: MetaLine, mode: storing.Mode, exptime: int, flags: int, content: Content, max_file_bytes: int
) -> ChangeCall:
    again = partial(_storing, line, mode, exptime, flags, content, max_file_bytes)
    creates = "N" in line.flags and mode.command in (Extend, Prepend)
    invalidates = "I" in line.flags and mode.command is Cas and mode.version > 0

    def stored(version: int) -> Reply:
        return b"" if "q" in line.flags else line.reply(b"HD", _version_only(version))

    def store_as_stale(files: Sequence[File | None], _: int) -> Reply | Step:
        """Replace a file that is newer than the client's, but keep its expiry and its winner."""
        found = files[0]
        if found is None:
            return again()
        if is_held_lock(line.name, found):  # The store would trust this version, but the client has named another.
            return encode_error(lock_held(line.name, found.version))
        replacing = storing.replace_version(found.version)
        marked = flags | _STALE | flags_of(found.attributes) & _WON
        return _storing(line, replacing, KEEP_EXPTIME, marked, content, max_file_bytes)

    def reply(outcome: Outcome, _: int) -> Reply | Step:
        assert not isinstance(outcome, File), "a write returns a version"
        if isinstance(outcome, int):
            return stored(outcome)
        if isinstance(outcome, NotFound):
            if creates:
                return _create(line, line.numbers["N"], flags, content, stored, again)
            code = mode.if_missing
        elif isinstance(outcome, WrongVersion):
            if invalidates and outcome.current > line.version:
                return Lookup((line.name,), store_as_stale)
            code = mode.if_wrong_version
        else:
            return encode_error(outcome)
        return stored(0) if code == storing.STORED else line.reply(code, _version_only(0))

    command = storing.store_command(mode, line.name, exptime, flags, content, max_file_bytes)
    return change(command, reply, has_steps=creates or invalidates)


# md


def _delete(line: MetaLine) -> Step:
    """Delete the file; with I, mark it as stale instead, which gives it a new version."""
    version = line.version
    exptime = line.numbers.get("T", KEEP_EXPTIME)
    invalidates = "I" in line.flags

    def reply(outcome: Outcome, _: int) -> Reply | Step:
        if not isinstance(outcome, (int, File)):
            return _refused(line, outcome)
        if invalidates and exptime != KEEP_EXPTIME and isinstance(outcome, int):
            return change(Fetch(line.name, exptime, outcome), lambda _outcome, _clock_us: done)
        return done

    done = b"" if "q" in line.flags else line.reply(b"HD")
    if not invalidates:
        return change(Delete(line.name, version), reply)
    mark = Extend(line.name, b"", version, _ANY_SIZE, keep_flags=CLIENT_FLAGS, add_flags=_STALE)
    return change(mark, reply, has_steps=True)


# ma


def _count(line: MetaLine) -> Step:
    """Add to a number, or create it if N says so."""
    sign = _SIGNS[line.flags.get("M", b"I")]
    difference = line.numbers.get("D", 1)
    initial = line.numbers.get("J", 0)
    exptime = line.numbers.get("T", KEEP_EXPTIME)

    def created(version: int) -> Reply:
        return b"" if "q" in line.flags else line.created(version, b"%d" % initial)

    def reply(outcome: Outcome, clock_us: int) -> Reply | Step:
        assert not isinstance(outcome, int), "an increment returns the file"
        if isinstance(outcome, File):
            done = b"" if "q" in line.flags else line.reply(b"HD", outcome, clock_us)
            if exptime == EXPIRE_NOW:
                return change(Delete(line.name, outcome.version), lambda _outcome, _clock_us: done)
            return done
        if isinstance(outcome, NotFound) and "N" in line.flags:
            again = partial(_with_old_expiry, _count, line)
            return _create(line, line.exptime_if_new, 0, b"%d" % initial, created, again)
        return _refused(line, outcome)

    seconds = 1 if exptime == EXPIRE_NOW else exptime  # `Increment` can't delete the file; the next step does.
    command = Increment(line.name, b"%b%d" % (sign, difference), line.version, seconds)
    return change(command, reply, has_steps="N" in line.flags or exptime == EXPIRE_NOW)


def _checked_count(line: MetaLine) -> Step:
    if line.flags.get("M", b"I") not in _SIGNS:
        raise BadLine("invalid mode for ma M token")
    return _with_old_expiry(_count, line)


def _parsed(returned: str, call: Callable[[MetaLine], Step], words: Sequence[bytes], now: float) -> Step:
    """Parse a line without a value."""
    return call(MetaLine.parse(words[1], words[2:], returned, now))


def _parsed_store(words: Sequence[bytes], now: float, max_file_bytes: int) -> Callable[[Content], ChangeCall]:
    return _store(MetaLine.parse(words[1], words[3:], "c", now), max_file_bytes)


COMMANDS: Final[Mapping[bytes, tuple[int, int | None, Parse]]] = {
    b"mg": (2, None, partial(_parsed, "cfhlstv", partial(_with_old_expiry, _get))),
    b"md": (2, None, partial(_parsed, "", _delete)),
    b"ma": (2, None, partial(_parsed, "ctv", _checked_count)),
    b"mn": (1, None, always(Immediate(b"MN\r\n"))),
}
STORAGE_COMMANDS: Final[Mapping[bytes, tuple[int, int | None, int, ParseStorage]]] = {
    b"ms": (3, None, 2, _parsed_store)
}
"""Both are tables like those of :mod:`fileserver.server.frontends.memcached.classic_commands`."""
