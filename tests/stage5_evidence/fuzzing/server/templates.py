r"""Requests as templates, whose fields have usual values and extreme ones: at their limits, beyond them, or malformed.

A template is text such as ``write {name} {size}\\r\\n{content}\\r\\n``. Each protocol has a table of its fields.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Final

import attrs

from fileserver.model.access.users import USER_BYTES_MAX
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import MAX_EXPTIME_SECONDS, PATH_BYTES_MAX, QUOTA_PREFIX_BYTES_MAX, SHORT_NAME_BYTES_MAX
from fileserver.protocol.requests import LINE_BYTES_MAX

MAX_FILE_BYTES: Final = 2 * PIECE_BYTES + 1000
"""The server's limit. A file of this size travels through the log in three pieces."""
TEXT: Final = b"".join(b"line %d compresses well\n" % number for number in range(MAX_FILE_BYTES // 30))
TOKENS: Final = {b"root": b"roots-token", b"anna": b"annas-token", b"slow": b"slows-token"}
KEYS: Final = {user: b"secret-key-of-" + user for user in TOKENS}
"""For S3."""
SIZE: Final = b"<size>"
"""As a value, the size of the request's content."""
RECENT: Final = b"<recent>"
"""As a value, a version that the server has given out recently."""
_PLACEHOLDER: Final = re.compile(r"\{([a-z_]+)\}")


@attrs.frozen
class Field:
    """The values of one kind of field."""

    usual: Sequence[bytes]
    extreme: Sequence[bytes]


def around(*limits: int) -> list[bytes]:
    """Return each limit and the number after it."""
    return [b"%d" % (limit + step) for limit in limits for step in (0, 1)]


def words_around(*limits: int) -> list[bytes]:
    """Return words as long as each limit, and one byte longer."""
    return [b"a/".ljust(limit + step, b"x") for limit in limits for step in (0, 1)]


NUMBERS: Final = (
    *around(0, 2**31 - 1, 2**32 - 1, MAX_EXPTIME_SECONDS, 2**62, 2**63 - 1, 2**64 - 1),
    *(b"9" * 400, b"9" * 4301, b"0" * 30 + b"7"),  # Python doesn't convert more than 4,300 digits.
    *(b"", b"-1", b"+1", b"1.5", b"x", "²".encode(), b"\xb2"),  # The last two are digits for `str.isdigit`.
)
WORDS: Final = (
    *words_around(USER_BYTES_MAX, SHORT_NAME_BYTES_MAX, QUOTA_PREFIX_BYTES_MAX, PATH_BYTES_MAX),
    *(b"x" * 5000, b"x" * LINE_BYTES_MAX, "é".encode() * (PATH_BYTES_MAX // 2), b"\x01" * SHORT_NAME_BYTES_MAX),
    *(
        b"%20" * PATH_BYTES_MAX,
        b"%20" * (PATH_BYTES_MAX + 1),
        b"/" * PATH_BYTES_MAX,
        b"%" + b"25" * 500 + b"20",
        b"a/%2",
    ),
    *(b"", b"*", b"-", b"/", b"../..", b"%", b"%20%s%b", b"\x00", b"a\rb", b"a\x0bb", b"\xc3", b"\xed\xa0\x80"),
    *("a\N{LINE SEPARATOR}b".encode(), b'"\\'),
)
NAME: Final = Field((b"a/1", b"a/2", b"a/number", b"a/large", b"b/1", b"public/1", "a/é".encode()), WORDS)
PREFIX: Final = Field((b"a/", b"b/", b"a/1", b"public/"), WORDS)
USER: Final = Field((b"anna", b"bob"), (*WORDS, b"anyone", b"operator", b"root"))
TOKEN: Final = Field((TOKENS[b"anna"],), WORDS)
NUMBER: Final = Field((b"0", b"1", b"5", b"1000"), NUMBERS)
VERSION: Final = Field((RECENT, RECENT, b"0"), (*NUMBERS, b"*"))
SECONDS: Final = Field((b"0", b"1", b"3600"), NUMBERS)
CONTENT_SIZE: Final = Field((SIZE,), (*NUMBERS, *around(MAX_FILE_BYTES)))
CONTENT: Final = Field(
    (b"", b"hello", b"17", b"x" * 3000),
    (
        *(b"\r", b"\r\n", b"\xff\xfd\x01", b"-1", b"9" * 4301, *around(2**64 - 1)),
        *(Random(size).randbytes(size + step) for size in (PIECE_BYTES, MAX_FILE_BYTES) for step in (0, 1)),
        *(bytes(PIECE_BYTES), bytes(MAX_FILE_BYTES), TEXT),
    ),
)


@attrs.frozen
class Template:
    """One form of a request."""

    text: str
    fields: Mapping[str, Field]
    """The protocol's table. Fields whose name ends in ``content`` are those that `SIZE` refers to."""

    @property
    def names(self) -> list[str]:
        """The names of the fields, in order."""
        return _PLACEHOLDER.findall(self.text)

    def extremes(self) -> Iterator[dict[int, bytes]]:
        """Yield each extreme value of each field, by the field's position."""
        for position, name in enumerate(self.names):
            for value in self.fields[name].extreme:
                yield {position: value}

    def fill(self, random: Random, version: int, given: Mapping[int, bytes] | None = None) -> bytes:
        """Return a request with the given values, and usual ones elsewhere. ``version`` is the server's latest."""
        names = self.names
        values = [(given or {}).get(at, random.choice(self.fields[name].usual)) for at, name in enumerate(names)]
        size = sum(len(value) for name, value in zip(names, values, strict=True) if name.endswith("content"))
        meanings = {SIZE: b"%d" % size, RECENT: b"%d" % max(1, version - random.choice((0, 0, 1, 2, 9, 2000)))}
        texts = [text.encode() for text in _PLACEHOLDER.split(self.text)[::2]]
        return b"".join(text + meanings.get(value, value) for text, value in zip(texts, [*values, b""], strict=True))


@attrs.frozen
class Flood:
    """A request that goes on and on. The server has to refuse or discard it, instead of keeping it in memory."""

    beginning: bytes
    repeated: bytes
    size_bytes: int = 96 << 20


@attrs.frozen
class Grammar:
    """What the clients of one port can send."""

    port: str
    """Its key in ``cluster.json``."""
    templates: Sequence[Template]
    floods: Sequence[Flood]
