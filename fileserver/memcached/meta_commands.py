"""The meta commands: mg, ms, md, ma and mn, whose flags say what to do and what to return.

A file can be *stale* (`md` with I) or *claimed*: one client was told to replace it, and the others shall wait for that.
Both end with the next write. The store keeps them with the client's flags.
"""

from __future__ import annotations

from base64 import b64decode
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
    with_value,
)
from fileserver.memcached.classic_commands import Parse, ParseStorage
from fileserver.memcached.fields import NUMBER_MAX, BadLine, name_of, number_of, seconds_to_live, version_of
from fileserver.protocol.replies import remaining_seconds
from fileserver.protocol.requests import Request
from fileserver.store.commands import (
    ADD,
    ANY_VERSION,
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
from fileserver.store.contents import Content, size_of
from fileserver.store.records import FlaggedRecord, Record

_STALE: Final = 1 << 32
_CLAIMED: Final = 1 << 33
_OPAQUE_BYTES_MAX: Final = 32
_MICROSECONDS: Final = 1_000_000
_IGNORED: Final = "PL"
"""Flags for proxies."""
_MODES: Final = {
    b"S": storing.SET,
    b"E": storing.ADD,
    b"R": storing.REPLACE,
    b"A": storing.APPEND,
    b"P": storing.BEFORE,
}
_OF_EXISTING: Final[Mapping[int, bytes]] = {Refusal.NOT_FOUND: b"NF", Refusal.VERSION: b"EX"}
_SIGNS: Final = {b"I": b"+", b"+": b"+", b"D": b"-", b"-": b"-"}


@attrs.frozen
class MetaLine:
    """The key and the flags of a request."""

    key: bytes
    """As the client has sent it, perhaps in base64."""
    name: Name
    flags: Mapping[str, bytes]
    """The token of each flag, in the order in which they came."""
    numbers: Mapping[str, int]
    """What those tokens mean that are numbers or times."""

    @classmethod
    def parse(cls, key: bytes, words: Sequence[bytes], allowed: str, now: float) -> MetaLine:
        """Parse the flags, which are those in ``allowed``."""
        flags: dict[str, bytes] = {}
        for word in words:
            letter = chr(word[0])
            if letter not in allowed + _IGNORED:
                raise BadLine("invalid flag")
            if letter in flags:
                raise BadLine("duplicate flag")
            flags[letter] = word[1:]
        if len(flags.get("O", b"")) > _OPAQUE_BYTES_MAX:
            raise BadLine("opaque token too long")
        decoded = key
        if "b" in flags:
            try:
                decoded = b64decode(key, validate=True)
            except ValueError:
                raise BadLine("error decoding key") from None
        numbers = {letter: _number(letter, token, now) for letter, token in flags.items() if letter in "CDFJNRT"}
        return cls(key, name_of(decoded), flags, numbers)

    @property
    def version(self) -> int:
        """The version that the file must have."""
        return self.numbers.get("C", ANY_VERSION)

    @property
    def seconds_if_new(self) -> int:
        """The exptime of a file that the command creates."""
        return max(self.numbers["N"], 0)

    def reply(self, code: bytes, found: FlaggedRecord | None = None, clock_us: int = 0, marks: bytes = b"") -> Reply:
        """Return a reply with the flags that the client wants back, and the value if it asked for that."""
        values = {} if found is None else _values(found, clock_us)
        head = code
        with_content = "v" in self.flags and found is not None
        if found is not None and with_content:
            head = b"VA %d" % found.record.size
        for letter, token in self.flags.items():
            if letter == "k":
                head += b" k" + self.key + (b" b" if "b" in self.flags else b"")
            elif letter == "O":
                head += b" O" + token
            elif letter in values:
                head += b" %b%d" % (letter.encode(), values[letter])
        head += marks
        return with_value(head, found) if found is not None and with_content else head + b"\r\n"


def _number(letter: str, token: bytes, now: float) -> int:
    """Return what a token means that is a number or time."""
    if letter == "C":
        return version_of(token)
    if letter in "NT":
        return seconds_to_live(token, now)
    return number_of(token, f"the token of {letter}", CLIENT_FLAGS if letter == "F" else NUMBER_MAX)


def _values(found: FlaggedRecord, clock_us: int) -> dict[str, int]:
    """Return what the flags of a request ask for. Nobody keeps track of when a file was read (h and l)."""
    version, deadline_us, size, _ = found.record
    return {
        "c": version,
        "f": found.flags & CLIENT_FLAGS,
        "h": 1,
        "l": 0,
        "s": size,
        "t": remaining_seconds(deadline_us, clock_us) if deadline_us else -1,
    }


def _refused(line: MetaLine, outcomes: Mapping[int, bytes], refusal: int) -> Reply:
    """Return the reply to a change that was refused."""
    return line.reply(outcomes[refusal]) if refusal in outcomes else error_reply(refusal)


def _mark(name: Name, flags: int, kept: int) -> tuple[int | bytes, ...]:
    return FLAGS, name, flags, kept, b""


# mg


def _get(line: MetaLine) -> Step:
    """Look the file up, and touch it if T says so."""
    recache_seconds = line.numbers.get("R", 0)
    if "T" not in line.flags:
        return Lookup((line.name,), lambda found, clock_us: _got(line, recache_seconds, found[0], clock_us))

    def reply(results: Sequence[Result], clock_us: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, FlaggedRecord) or refusal_in(result) == Refusal.NOT_FOUND:
            return _got(line, recache_seconds, result if isinstance(result, FlaggedRecord) else None, clock_us)
        return error_reply(refusal_in(result))

    request = Request(FETCH, line.name, ANY_VERSION, line.numbers["T"], b"")
    return Change((request,), reply, has_steps=True)


def _got(line: MetaLine, recache_seconds: int, found: FlaggedRecord | None, clock_us: int) -> Reply | Step:
    """Reply to an mg, or claim the file if it has to be replaced soon."""
    if found is None:
        if "N" in line.flags:
            return _vivify(line)
        return b"" if "q" in line.flags else line.reply(b"EN")
    stale = b" X" if found.flags & _STALE else b""
    if found.flags & _CLAIMED:
        return line.reply(b"HD", found, clock_us, b" Z" + stale)
    if stale or 0 < _values(found, clock_us)["t"] < recache_seconds:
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


def _vivify(line: MetaLine) -> Step:
    """Create an empty file for this client to replace."""
    exptime = line.seconds_if_new

    def reply(results: Sequence[Result], clock_us: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, int):
            deadline_us = clock_us + exptime * _MICROSECONDS if exptime else 0
            return line.reply(b"HD", FlaggedRecord(Record(result, deadline_us, 0, b""), 0), clock_us, b" W")
        return _get(line) if refusal_in(result) == Refusal.VERSION else error_reply(refusal_in(result))

    request = storing.store_request(storing.ADD, line.name, exptime, _CLAIMED, b"", 0)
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
    invalidates = "I" in line.flags and "C" in line.flags

    def reply(results: Sequence[Result], clock_us: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, int):
            return b"" if "q" in line.flags else line.reply(b"HD", FlaggedRecord(Record(result, 0, 0, b""), 0))
        refusal, version = refusal_in(result), result[1]
        if creates and refusal == Refusal.NOT_FOUND:
            return _create(line, flags, content, again)
        if invalidates and refusal == Refusal.VERSION and version > line.version:
            replacing = storing.replace_version(version)
            return _storing(line, replacing, exptime, flags | _STALE, content, max_file_bytes)
        return _refused(line, mode.outcomes, refusal)

    request = storing.store_request(mode, line.name, exptime, flags, content, max_file_bytes)
    return Change((request,), reply, has_steps=creates or invalidates)


def _create(line: MetaLine, flags: int, content: Content, again: Callable[[], Step]) -> Step:
    """Create the file that a command has missed. If somebody else was faster, do the command again."""
    exptime = line.seconds_if_new

    def reply(results: Sequence[Result], clock_us: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, int):
            if "q" in line.flags:
                return b""
            deadline_us = clock_us + exptime * _MICROSECONDS if exptime else 0
            return line.reply(b"HD", FlaggedRecord(Record(result, deadline_us, size_of(content), content), 0), clock_us)
        return again() if refusal_in(result) == Refusal.VERSION else error_reply(refusal_in(result))

    request = storing.store_request(storing.ADD, line.name, exptime, flags, content, 0)
    return Change((request,), reply, has_steps=True)


# md


def _delete(line: MetaLine) -> Step:
    """Delete the file; with I, mark it as stale instead, which gives it a new version."""
    version, exptime = line.version, line.numbers.get("T", KEEP_EXPTIME)
    invalidates = "I" in line.flags

    def reply(results: Sequence[Result], _: int) -> Reply | Step:
        result = results[0]
        if refusal_in(result):
            return _refused(line, _OF_EXISTING, refusal_in(result))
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
    mode = _SIGNS.get(line.flags.get("M", b"I"))
    if mode is None:
        raise BadLine("invalid mode for ma M token")
    difference, initial = line.numbers.get("D", 1), line.numbers.get("J", 0)
    exptime = line.numbers.get("T", KEEP_EXPTIME)

    def reply(results: Sequence[Result], clock_us: int) -> Reply | Step:
        result = results[0]
        if isinstance(result, FlaggedRecord):
            return b"" if "q" in line.flags else line.reply(b"HD", result, clock_us)
        refusal = refusal_in(result)
        if refusal == Refusal.NOT_FOUND and "N" in line.flags:
            return _create(line, 0, b"%d" % initial, partial(_count, line))
        return _refused(line, _OF_EXISTING, refusal)

    seconds = 1 if exptime == EXPIRE_NOW else exptime
    request = Request(ADD, line.name, line.version, seconds, b"%b%d" % (mode, difference))
    return Change((request,), reply, has_steps="N" in line.flags)


def _parsed(allowed: str, call: Callable[[MetaLine], Step], words: Sequence[bytes], now: float) -> Step:
    """Parse a line without a value."""
    return call(MetaLine.parse(words[1], words[2:], allowed, now))


def _parsed_store(words: Sequence[bytes], now: float, max_file_bytes: int) -> Callable[[Content], Change]:
    return _store(MetaLine.parse(words[1], words[3:], "bcCFIkOqTMN", now), max_file_bytes)


def _no_op(_words: Sequence[bytes], _: float) -> Answer:
    return answer(b"MN\r\n")


COMMANDS: Final[Mapping[bytes, tuple[int, Parse]]] = {
    b"mg": (2, partial(_parsed, "bcfhklOqstuvNRT", _get)),
    b"md": (2, partial(_parsed, "bCIkOqT", _delete)),
    b"ma": (2, partial(_parsed, "bCNJDTMOqtcvk", _count)),
    b"mn": (1, _no_op),
}
STORAGE_COMMANDS: Final[Mapping[bytes, tuple[int, int, ParseStorage]]] = {b"ms": (3, 2, _parsed_store)}
"""Both are tables like those of :mod:`fileserver.memcached.classic_commands`."""
