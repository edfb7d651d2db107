"""Random requests to which memcached and Quintet must give the same replies.

They avoid the differences that docs/reference/memcached.md lists. Expiry times are far apart, so the test's speed is
irrelevant.
"""

from __future__ import annotations

from base64 import b64encode
from random import Random
from typing import Final, NamedTuple

CAS: Final = b"<cas>"
"""Stands for the cas value that the key had when it was last `remembered`. Each server has its own."""
_TEXT_KEYS: Final = (b"a", b"b", "é\x01".encode(), b"k" * 150)
_COUNTER_KEYS: Final = (b"m", b"n")
"""Their values are only read by arithmetic, since memcached pads them with spaces."""
_EXPTIMES: Final = (b"0", b"0", b"1000", b"+3000", b"5000", b"2592000", b"-1", b"2592001")
_NUMBERS: Final = (b"0", b"1", b"+7", b"0099", b"18446744073709551615")
_MALFORMED: Final = (
    *(b"", b"foo", b"GET a", b"get", b"gat", b"gat 5", b"gat x a", b"mg", b"md", b"ma", b"version x", b"verbosity"),
    *(b"verbosity x", b"verbosity 0", b"delete a 1", b"delete a 0 0 0", b"touch a", b"touch a x", b"touch a 0 x y"),
    *(b"incr n", b"incr n x", b"incr n -1", b"incr n 18446744073709551616", b"decr n 1 x y", b"flush_all x"),
    *(b"mg a x", b"mg a v v", b"mg a Tx", b"mg a N", b"mg ! b", b"ma n MX", b"ma n t MX T0", b"ma n Dx", b"md a Cx"),
    *(b"get " + b"k" * 251, b"mg " + b"k" * 251, b"delete " + b"k" * 251, b"  get  a ", b"stats foo", b"set a 0 0"),
)


class Generated(NamedTuple):
    key: bytes
    request: bytes
    remembered: bool
    """Whether to look up the key's cas value first. Otherwise an earlier one is used."""


def generate(random: Random) -> Generated:
    is_counter = random.random() < 0.3
    key = random.choice(_COUNTER_KEYS if is_counter else _TEXT_KEYS)
    kinds = (_count, _meta_count, _meta_count) if is_counter else (_store, _fetch, _meta_get, _meta_store, _meta_delete)
    request = random.choice((*kinds, *kinds, _other))(random, key)
    return Generated(key, request + b"\r\n", random.random() < 0.5)


def _noreply(random: Random) -> bytes:
    return random.choice((b"", b"", b"", b" noreply"))


def _value(random: Random) -> bytes:
    return random.choice((b"", b"x", b"two words", b"\r\nEND\r\n", b"\0\xff", b"long" * 400))


def _store(random: Random, key: bytes) -> bytes:
    command, value = random.choice((b"set", b"add", b"replace", b"append", b"prepend", b"cas")), _value(random)
    fields = [command, key, random.choice((b"0", b"7", b"4294967295")), random.choice(_EXPTIMES), b"%d" % len(value)]
    return b" ".join([*fields, CAS] if command == b"cas" else fields) + _noreply(random) + b"\r\n" + value


def _fetch(random: Random, key: bytes) -> bytes:
    exptime = random.choice(_EXPTIMES)
    command = random.choice((b"get", b"gets", b"gat " + exptime, b"gats " + exptime))
    return b" ".join([command, key, *random.choices(_TEXT_KEYS, k=random.randrange(3))])


def _count(random: Random, key: bytes) -> bytes:
    number = random.choice(_NUMBERS)
    command = random.choice((b"incr", b"decr", b"set"))
    if command == b"set":
        return b"set %b 0 0 %d\r\n%b" % (key, len(number), number)
    return b"%b %b %b%b" % (command, key, number, _noreply(random))


def _other(random: Random, key: bytes) -> bytes:
    if random.random() < 0.4:
        return random.choice(_MALFORMED)
    requests = b"delete " + key, b"touch %b %b" % (key, random.choice(_EXPTIMES)), b"incr a 1", b"flush_all"
    return random.choices(requests, (4, 4, 1, 1))[0] + _noreply(random)


def _meta(random: Random, command: bytes, key: bytes, flags: list[bytes], size: bytes = b"") -> bytes:
    """Return a line with some of these flags and of the common ones, in any order."""
    times = [letter + random.choice(_EXPTIMES) for letter in (b"N", b"T")]
    flags = [*flags, *times, b"b", b"c", b"k", b"q", b"t", b"v", b"Oopaque", b"Pproxy", b"C" + CAS]
    chosen = random.sample(flags, random.randrange(8))
    letters = {flag[:1] for flag in chosen}
    if (command == b"ms" and {b"MA", b"MP"} & {*chosen}) or (command == b"ma" and b"q" in letters):
        chosen = [flag for flag in chosen if flag[:1] != b"N"]
    return b" ".join(filter(None, [command, b64encode(key) if b"b" in letters else key, size, *chosen]))


def _meta_get(random: Random, key: bytes) -> bytes:
    return _meta(random, b"mg", key, [b"f", b"s", b"u", random.choice((b"R2000", b"R4000", b"R0", b"R-1"))])


def _meta_store(random: Random, key: bytes) -> bytes:
    value, mode = _value(random), random.choice((b"MS", b"ME", b"MR", b"MA", b"MP"))
    return _meta(random, b"ms", key, [mode, b"F9", b"I", b"s"], b"%d" % len(value)) + b"\r\n" + value


def _meta_delete(random: Random, key: bytes) -> bytes:
    return _meta(random, b"md", key, [b"I"])


def _meta_count(random: Random, key: bytes) -> bytes:
    numbers = [letter + random.choice(_NUMBERS) for letter in (b"D", b"J")]
    request = _meta(random, b"ma", key, [*numbers, random.choice((b"MI", b"M+", b"MD", b"M-")), b"s"])
    if b" T" in request:  # memcached loses the new expiry whenever it can't change the number in place.
        request += b"\r\ntouch %b %b noreply" % (key, random.choice(_EXPTIMES[:-2]))
        request += b"\r\ndelete %b noreply" % key if b" T-1" in request or b" T2592001" in request else b""
    return request
