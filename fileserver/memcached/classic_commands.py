"""The commands of memcached's original protocol: get, set, incr and so on."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Final, TypeAlias

from fileserver.connections.requests.conversation import Answer
from fileserver.memcached import storing
from fileserver.memcached.calls import (
    CLIENT_FLAGS,
    ERROR,
    Call,
    Change,
    Lookup,
    Reply,
    Statistics,
    Step,
    answer,
    error_reply,
    pieces_of_all,
    refusal_in,
    with_value,
)
from fileserver.memcached.fields import BadLine, check_keys, name_of, number_of, seconds_to_live, version_of
from fileserver.protocol.requests import Request, make_request
from fileserver.store.commands import ADD, ANY_VERSION, DELETE, FETCH, FLUSH, KEEP_EXPTIME, WRITE, Name, Refusal, Result
from fileserver.store.contents import Content, pieces_of
from fileserver.store.records import FlaggedRecord

VERSION: Final = b"1.6.18"
"""That of the memcached whose protocol this is. Clients derive from it what they can use."""
KEYS_AT_ONCE: Final = 1000
"""How many files to look up at one instant, which takes a millisecond or two."""
KEYS_MAX: Final = 50_000
END: Final = b"END\r\n"
NOREPLY: Final = b"noreply"
_EMPTY_STATISTICS: Final = frozenset({b"items", b"slabs", b"settings", b"sizes", b"conns", b"detail", b"cachedump"})
_NOT_FOUND: Final = b"NOT_FOUND\r\n"
_REPLIES: Final = {
    storing.STORED: b"STORED\r\n",
    storing.NOT_STORED: b"NOT_STORED\r\n",
    storing.EXISTS: b"EXISTS\r\n",
    storing.NOT_FOUND: _NOT_FOUND,
}

Words: TypeAlias = list[bytes]
Parse: TypeAlias = Callable[[Words, float], Call]
"""Turns the words of a line into a call. Gets the time of day as well."""
ParseStorage: TypeAlias = Callable[[Words, float, int], Callable[[Content], Change]]
"""Does the same for a line that is followed by a value, from which the call is made. Gets the maximum size of files."""


def silenced(words: Words, error: bytes) -> Answer:
    """Return the reply to a line that is wrong: none after noreply, unless that is a key of a get command."""
    return answer(b"" if words[-1] == NOREPLY and not words[0].startswith(b"g") else error)


def _is_silent(words: Words, fields: int) -> bool:
    """Return whether noreply follows the fields of a command."""
    return words[fields:] == [NOREPLY]


def _reply(replies: Mapping[int, bytes], results: Sequence[Result], _: int) -> bytes:
    refusal = refusal_in(results[0])
    return replies.get(refusal) or error_reply(refusal)


# Storage


def make_set(name: Name, content: bytes) -> Change:
    """Return the call for a plain set: without flags, exptime and noreply."""
    return Change(
        (make_request((WRITE, name, 0, 0, content, None, (), None)),), _set_reply, False, False, content, True
    )


def _set_reply(results: Sequence[Result], _: int) -> bytes:
    result = results[0]
    return b"STORED\r\n" if type(result) is int else error_reply(refusal_in(result))


def _store(mode: storing.Mode, words: Words, now: float, max_file_bytes: int) -> Callable[[Content], Change]:
    name = name_of(words[1])
    flags = number_of(words[2], "the flags field", CLIENT_FLAGS)
    exptime = seconds_to_live(words[3], now)
    reply = partial(_reply, {refusal: _REPLIES[outcome] for refusal, outcome in mode.outcomes.items()})

    def finish(content: Content) -> Change:
        request = storing.store_request(mode, name, exptime, flags, content, max_file_bytes)
        return Change((request,), reply, words[-1] == NOREPLY)

    return finish


def _cas(words: Words, now: float, max_file_bytes: int) -> Callable[[Content], Change]:
    return _store(storing.replace_version(version_of(words[5])), words, now, max_file_bytes)


# Retrieval


def make_get(key: bytes) -> Lookup:
    """Return the call that gets one value whose key is the name of a file."""
    return Lookup((key,), partial(_values, (key,), False, END))


def _get(with_cas: bool, words: Words, _: float) -> Call:
    keys = words[1:]
    if len(keys) > KEYS_MAX:
        raise BadLine(f"more than {KEYS_MAX} keys")
    check_keys(keys)
    return _get_part(with_cas, keys, 0)


def _get_part(with_cas: bool, keys: Words, start: int) -> Lookup | Answer:
    """Return the step that looks up some of the keys."""
    stop = start + KEYS_AT_ONCE
    part = keys[start:stop]
    try:
        names = tuple(map(name_of, part))
    except BadLine as error:
        return answer(error.reply)
    if stop >= len(keys):
        return Lookup(names, partial(_values, part, with_cas, END))
    return Lookup(names, partial(_values, part, with_cas, b""), partial(_get_part, with_cas, keys, stop))


def _values(keys: Sequence[bytes], with_cas: bool, end: bytes, found: Sequence[FlaggedRecord | None], _: int) -> Reply:
    if len(keys) == 1:  # The most frequent request, which is faster without generators.
        value = b"" if found[0] is None else _value(keys[0], with_cas, found[0])
        return value + end if isinstance(value, bytes) else chain(value, (end,))
    values = (_value(key, with_cas, each) for key, each in zip(keys, found, strict=True) if each is not None)
    return pieces_of_all(chain(values, (end,)))


def _value(key: bytes, with_cas: bool, found: FlaggedRecord) -> Reply:
    head = b"VALUE %b %d %d" % (key, found.flags & CLIENT_FLAGS, found.record.size)
    return with_value(b"%b %d" % (head, found.record.version) if with_cas else head, found)


def _get_and_touch(with_cas: bool, words: Words, now: float) -> Call:
    exptime, keys = seconds_to_live(words[1], now), words[2:]
    if not keys:
        return answer(END)
    if len(keys) > KEYS_AT_ONCE:
        raise BadLine(f"more than {KEYS_AT_ONCE} keys")

    def reply(results: Sequence[Result], clock_us: int) -> Reply:
        for refusal in map(refusal_in, results):
            if refusal not in (0, Refusal.NOT_FOUND):
                return error_reply(refusal)
        found = [result if isinstance(result, FlaggedRecord) else None for result in results]
        return _values(keys, with_cas, END, found, clock_us)

    return Change(tuple(Request(FETCH, name_of(key), ANY_VERSION, exptime, b"") for key in keys), reply)


# Other changes


def _delete(words: Words, _: float) -> Call:
    if words[2:] not in ([], [b"0"], [NOREPLY], [b"0", NOREPLY]):
        raise BadLine("bad command line format.  Usage: delete <key> [noreply]")
    reply = partial(_reply, {0: b"DELETED\r\n", Refusal.NOT_FOUND: _NOT_FOUND})
    return Change((Request(DELETE, name_of(words[1]), ANY_VERSION, 0, b""),), reply, NOREPLY in words[2:])


def _touch(words: Words, now: float) -> Call:
    request = Request(FETCH, name_of(words[1]), ANY_VERSION, seconds_to_live(words[2], now), b"")
    reply = partial(_reply, {0: b"TOUCHED\r\n", Refusal.NOT_FOUND: _NOT_FOUND})
    return Change((request,), reply, _is_silent(words, 3))


def _count(sign: bytes, words: Words, _: float) -> Call:
    """Parse an incr or decr."""
    difference = number_of(words[2], "invalid numeric delta argument: it")

    def reply(results: Sequence[Result], _: int) -> bytes:
        result = results[0]
        if isinstance(result, FlaggedRecord):
            return b"".join((*pieces_of(result.record.content), b"\r\n"))
        return _reply({Refusal.NOT_FOUND: _NOT_FOUND}, results, _)

    request = Request(ADD, name_of(words[1]), ANY_VERSION, KEEP_EXPTIME, b"%b%d" % (sign, difference))
    return Change((request,), reply, _is_silent(words, 3))


def _flush_all(words: Words, now: float) -> Call:
    is_silent = words[-1] == NOREPLY
    if len(words) > 1 + is_silent and seconds_to_live(words[1], now) > 0:
        raise BadLine("flush_all can't be delayed")
    return _flush(0, is_silent)


def _flush(last_version: int, is_silent: bool) -> Change:
    """Return the step that deletes some of the files with this version or an earlier one; 0 means the present one."""

    def reply(results: Sequence[Result], _: int) -> Reply | Step:
        result = results[0]
        return _flush(result, is_silent) if isinstance(result, int) and result else _reply({0: b"OK\r\n"}, results, 0)

    return Change((Request(FLUSH, b"", last_version, 0, b""),), reply, is_silent, has_steps=True)


# Commands without keys


def _version(_words: Words, _: float) -> Call:
    return answer(b"VERSION %b\r\n" % VERSION)


def _set_option(words: Words, _: float) -> Call:
    """Accept a number without effect. Clients expect the reply."""
    if words[1] != NOREPLY:
        number_of(words[1], "the argument")
    return answer(b"" if words[-1] == NOREPLY else b"OK\r\n")


def _stats(words: Words, _: float) -> Call:
    if len(words) == 1:
        return Statistics()
    if words[1] in _EMPTY_STATISTICS:
        return answer(END)
    return answer(b"RESET\r\n" if words[1] == b"reset" else ERROR)


def _quit(_words: Words, _: float) -> Call:
    return Answer(b"")


COMMANDS: Final[Mapping[bytes, tuple[int, int | None, Parse]]] = {
    b"get": (2, None, partial(_get, False)),
    b"gets": (2, None, partial(_get, True)),
    b"gat": (2, None, partial(_get_and_touch, False)),
    b"gats": (2, None, partial(_get_and_touch, True)),
    b"delete": (2, 4, _delete),
    b"touch": (3, 4, _touch),
    b"incr": (3, 4, partial(_count, b"+")),
    b"decr": (3, 4, partial(_count, b"-")),
    b"flush_all": (1, 3, _flush_all),
    b"version": (1, None, _version),
    b"verbosity": (2, 3, _set_option),
    b"cache_memlimit": (2, 3, _set_option),
    b"stats": (1, None, _stats),
    b"quit": (1, None, _quit),
}
"""For each command: the minimum and maximum number of words, and its parser."""
STORAGE_COMMANDS: Final[Mapping[bytes, tuple[int, int | None, int, ParseStorage]]] = {
    b"set": (5, 6, 4, partial(_store, storing.SET)),
    b"add": (5, 6, 4, partial(_store, storing.ADD)),
    b"replace": (5, 6, 4, partial(_store, storing.REPLACE)),
    b"append": (5, 6, 4, partial(_store, storing.APPEND)),
    b"prepend": (5, 6, 4, partial(_store, storing.BEFORE)),
    b"cas": (6, 7, 4, _cas),
}
"""For each command with a value: the minimum and maximum number of words, the index of the size, and its parser."""
