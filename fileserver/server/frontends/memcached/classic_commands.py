"""The commands of memcached's original protocol: get, set, incr and so on."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Final, TypeAlias

from fileserver.model.commands import Delete, Fetch, Flush, Increment, Proposal, Write
from fileserver.model.content.contents import Content, bytes_of
from fileserver.model.errors import NotFound, WrongVersion
from fileserver.model.files import File, Name, flags_of
from fileserver.server.frontends.memcached import replies, storing
from fileserver.server.frontends.memcached.calls import (
    Call,
    ChangeCall,
    Immediate,
    Lookup,
    Outcome,
    Statistics,
    Step,
    change,
)
from fileserver.server.frontends.memcached.fields import (
    BadLine,
    check_keys,
    name_of,
    number_of,
    seconds_to_live,
    version_of,
)

VERSION: Final = b"1.6.18"
"""The release of memcached whose protocol this is. Clients choose features by it."""
KEYS_AT_ONCE: Final = 1000
"""How many files to look up at one instant, which takes a millisecond or two."""
KEYS_MAX: Final = 50_000
_KEY_OVERHEAD_BYTES: Final = 56
END: Final = b"END\r\n"
STORED: Final = b"STORED\r\n"
NOREPLY: Final = b"noreply"
_EMPTY_STATISTICS: Final = frozenset({b"items", b"slabs", b"settings", b"sizes", b"conns", b"detail", b"cachedump"})
_NOT_FOUND: Final = b"NOT_FOUND\r\n"
_EXISTS: Final = b"EXISTS\r\n"
_REPLIES: Final = {
    storing.STORED: STORED,
    storing.NOT_STORED: b"NOT_STORED\r\n",
    storing.EXISTS: _EXISTS,
    storing.NOT_FOUND: _NOT_FOUND,
}

Words: TypeAlias = list[bytes]
Parse: TypeAlias = Callable[[Words, float], Call]
"""Turns the words of a line into a call. Gets the time of day as well."""
ParseStorage: TypeAlias = Callable[[Words, float, int], Callable[[Content], ChangeCall]]
"""Turns a line that announces a value into a function from the value to the call. Also gets the maximum file size."""


def silenced(words: Words, error: bytes) -> Immediate:
    """Return the reply to a line that is wrong: none after noreply, unless that is a key of a get command."""
    return Immediate(b"" if words[-1] == NOREPLY and not words[0].startswith(b"g") else error)


def _is_silent(words: Words, fields: int) -> bool:
    """Return whether noreply follows the fields of a command."""
    return words[fields:] == [NOREPLY]


def _reply(
    done: bytes, outcome: Outcome, _clock_us: int, if_missing: bytes = _NOT_FOUND, if_wrong_version: bytes = _EXISTS
) -> bytes:
    if isinstance(outcome, (int, File)):
        return done
    if isinstance(outcome, NotFound):
        return if_missing
    return if_wrong_version if isinstance(outcome, WrongVersion) else replies.encode_error(outcome)


# Storage


def make_set(name: Name, content: bytes) -> ChangeCall:
    """Return the call for a plain set: without flags, exptime and noreply."""
    proposal = Proposal((Write(name, content),))
    return ChangeCall((proposal,), _set_reply, value=content, is_set=True)


def _set_reply(outcomes: Sequence[Outcome], clock_us: int) -> bytes:
    return STORED if type(outcomes[0]) is int else _reply(STORED, outcomes[0], clock_us)


def _store(mode: storing.Mode, words: Words, now: float, max_file_bytes: int) -> Callable[[Content], ChangeCall]:
    name = name_of(words[1])
    flags = number_of(words[2], "the flags field", replies.CLIENT_FLAGS)
    exptime = seconds_to_live(words[3], now)
    reply = partial(
        _reply, STORED, if_missing=_REPLIES[mode.if_missing], if_wrong_version=_REPLIES[mode.if_wrong_version]
    )

    def finish(content: Content) -> ChangeCall:
        command = storing.store_command(mode, name, exptime, flags, content, max_file_bytes)
        return change(command, reply, is_silent=words[-1] == NOREPLY)

    return finish


def _cas(words: Words, now: float, max_file_bytes: int) -> Callable[[Content], ChangeCall]:
    return _store(storing.replace_version(version_of(words[5])), words, now, max_file_bytes)


# Retrieval


def make_get(key: bytes) -> Lookup:
    """Return the call that gets one value whose key is the name of a file."""
    with_cas = False
    return Lookup((key,), partial(_values, (key,), with_cas, END))


def _get(words: Words, _: float, *, with_cas: bool) -> Call:
    keys = words[1:]
    if len(keys) > KEYS_MAX:
        raise BadLine(f"more than {KEYS_MAX} keys")
    check_keys(keys)
    return _get_page(with_cas, keys, sum(map(len, keys)) + len(keys) * _KEY_OVERHEAD_BYTES, 0)


def _get_page(with_cas: bool, keys: Words, keys_bytes: int, start: int) -> Lookup:
    """Return the step that looks up some of the keys. All of them take ``keys_bytes`` of memory."""
    stop = start + KEYS_AT_ONCE
    page = keys[start:stop]
    names = tuple(map(name_of, page))
    if stop >= len(keys):
        return Lookup(names, partial(_values, page, with_cas, END), None, keys_bytes)
    rest = partial(_get_page, with_cas, keys, keys_bytes, stop)
    return Lookup(names, partial(_values, page, with_cas, b""), rest, keys_bytes)


def _values(keys: Sequence[bytes], with_cas: bool, end: bytes, found: Sequence[File | None], _: int) -> replies.Reply:
    if len(keys) == 1:  # The most frequent request, which is faster without generators.
        value = b"" if found[0] is None else _value(keys[0], with_cas, found[0])
        return value + end if isinstance(value, bytes) else chain(value, (end,))
    values = (_value(key, with_cas, each) for key, each in zip(keys, found, strict=True) if each is not None)
    return replies.pieces_of_all(chain(values, (end,)))


def _value(key: bytes, with_cas: bool, file: File) -> replies.Reply:
    head = b"VALUE %b %d %d" % (key, flags_of(file.attributes) & replies.CLIENT_FLAGS, file.size)
    return replies.with_value(b"%b %d" % (head, file.version) if with_cas else head, file)


def _get_and_touch(words: Words, now: float, *, with_cas: bool) -> Call:
    exptime = seconds_to_live(words[1], now)
    keys = words[2:]
    if not keys:
        return Immediate(END)
    if len(keys) > KEYS_AT_ONCE:
        raise BadLine(f"more than {KEYS_AT_ONCE} keys")

    def reply(outcomes: Sequence[Outcome], clock_us: int) -> replies.Reply:
        for each in outcomes:
            if not isinstance(each, (int, File, NotFound)):
                return replies.encode_error(each)
        return _values(keys, with_cas, END, [each if isinstance(each, File) else None for each in outcomes], clock_us)

    return ChangeCall(tuple(Proposal((Fetch(name_of(key), exptime),)) for key in keys), reply)


# Other changes


def _delete(words: Words, _: float) -> Call:
    if words[2:] not in ([], [b"0"], [NOREPLY], [b"0", NOREPLY]):
        raise BadLine("bad command line format.  Usage: delete <key> [noreply]")
    return change(Delete(name_of(words[1])), partial(_reply, b"DELETED\r\n"), is_silent=NOREPLY in words[2:])


def _touch(words: Words, now: float) -> Call:
    command = Fetch(name_of(words[1]), seconds_to_live(words[2], now))
    return change(command, partial(_reply, b"TOUCHED\r\n"), is_silent=_is_silent(words, 3))


def _count(sign: bytes, words: Words, _: float) -> Call:
    """Parse an incr or decr."""
    amount = b"%b%d" % (sign, number_of(words[2], "invalid numeric delta argument: it"))

    def reply(outcome: Outcome, clock_us: int) -> bytes:
        number = bytes_of(outcome.content) if isinstance(outcome, File) else b""
        return _reply(number + b"\r\n", outcome, clock_us)

    return change(Increment(name_of(words[1]), amount), reply, is_silent=_is_silent(words, 3))


def _flush_all(words: Words, now: float) -> Call:
    is_silent = words[-1] == NOREPLY
    arguments = words[1:-1] if is_silent else words[1:]
    if arguments and seconds_to_live(arguments[0], now) > 0:
        raise BadLine("flush_all can't be delayed")
    return _flush(0, is_silent)


def _flush(last_version: int, is_silent: bool) -> ChangeCall:
    """Return the step that deletes some of the files with this version or an earlier one; 0 means the present one."""

    def reply(outcome: Outcome, clock_us: int) -> replies.Reply | Step:
        if isinstance(outcome, int) and outcome:
            return _flush(outcome, is_silent)
        return _reply(b"OK\r\n", outcome, clock_us)

    return change(Flush(last_version), reply, is_silent=is_silent, has_steps=True)


# Commands without keys


def always(call: Immediate) -> Parse:
    """Return the parser of a command that ignores its arguments."""
    return lambda _words, _now: call


def _set_option(words: Words, _: float) -> Call:
    """Accept a number without effect. Clients expect the reply."""
    if words[1] != NOREPLY:
        number_of(words[1], "the argument")
    return Immediate(b"" if words[-1] == NOREPLY else b"OK\r\n")


def _stats(words: Words, _: float) -> Call:
    if len(words) == 1:
        return Statistics()
    if words[1] in _EMPTY_STATISTICS:
        return Immediate(END)
    return Immediate(b"RESET\r\n" if words[1] == b"reset" else replies.ERROR)


COMMANDS: Final[Mapping[bytes, tuple[int, int | None, Parse]]] = {
    b"get": (2, None, partial(_get, with_cas=False)),
    b"gets": (2, None, partial(_get, with_cas=True)),
    b"gat": (2, None, partial(_get_and_touch, with_cas=False)),
    b"gats": (2, None, partial(_get_and_touch, with_cas=True)),
    b"delete": (2, 4, _delete),
    b"touch": (3, 4, _touch),
    b"incr": (3, 4, partial(_count, b"+")),
    b"decr": (3, 4, partial(_count, b"-")),
    b"flush_all": (1, 3, _flush_all),
    b"version": (1, None, always(Immediate(b"VERSION %b\r\n" % VERSION))),
    b"verbosity": (2, 3, _set_option),
    b"cache_memlimit": (2, 3, _set_option),
    b"stats": (1, None, _stats),
    b"quit": (1, None, always(Immediate(b"", is_last=True))),
}
"""For each command: the minimum and maximum number of words, and its parser."""
STORAGE_COMMANDS: Final[Mapping[bytes, tuple[int, int | None, int, ParseStorage]]] = {
    b"set": (5, 6, 4, partial(_store, storing.SET)),
    b"add": (5, 6, 4, partial(_store, storing.ADD)),
    b"replace": (5, 6, 4, partial(_store, storing.REPLACE)),
    b"append": (5, 6, 4, partial(_store, storing.APPEND)),
    b"prepend": (5, 6, 4, partial(_store, storing.PREPEND)),
    b"cas": (6, 7, 4, _cas),
}
"""For each command with a value: the minimum and maximum number of words, the index of the size, and its parser."""
