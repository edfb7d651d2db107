"""The key and the flags of a meta command, and the reply that they ask for.

As in memcached, flags take effect from left to right: the last of N and T decides when a new file expires, and t and R
see only the changes before them. A flag that belongs to another command is ignored.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from fileserver.model.commands import ANY_VERSION
from fileserver.model.content.contents import Content, size_of
from fileserver.model.files import File, Name, flags_of
from fileserver.server.frontends.memcached.fields import (
    NUMBER_MAX,
    BadLine,
    name_of,
    number_of,
    seconds_to_live,
    version_of,
)
from fileserver.server.frontends.memcached.replies import CLIENT_FLAGS, Reply, with_value

_OPAQUE_BYTES_MAX: Final = 32
_NEVER: Final = -1
"""What t returns for a file that doesn't expire."""
_KNOWN_FLAGS: Final = "bcfhklqstuvCDFIJLMNOPRT"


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
    returned: str
    """The flags that this command answers with something about the file."""
    old_seconds: int = _NEVER
    """How long the file had left to live before the command, if `looks_before_touching`."""

    @classmethod
    def parse(cls, key: bytes, words: Sequence[bytes], returned: str, now: float) -> MetaLine:
        """Parse the key and the flags."""
        flags: dict[str, bytes] = {}
        for word in words:
            letter = chr(word[0])
            if letter not in _KNOWN_FLAGS:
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
        return cls(key, name_of(decoded), flags, numbers, returned)

    @property
    def version(self) -> int:
        """The version that the file must have."""
        return self.numbers.get("C", ANY_VERSION)

    @property
    def looks_before_touching(self) -> bool:
        """Whether t or R comes before T, and so needs the expiry that T replaces."""
        return "T" in self.flags and not {"t", "R"}.isdisjoint(self._flags_before("T"))

    @property
    def exptime_if_new(self) -> int:
        """The exptime of a file that mg or ma creates."""
        return [self.numbers[letter] for letter in self.flags if letter in "NT"][-1]

    def seconds_seen_by(self, flag: str, found: File, clock_us: int) -> int:
        """Return how long a file that already existed has left to live, from the point of view of t or R."""
        if "T" not in self.flags:
            return seconds_left(found, clock_us)
        return _as_seconds_left(self.numbers["T"]) if "T" in self._flags_before(flag) else self.old_seconds

    def _flags_before(self, flag: str) -> str:
        return "".join(self.flags).partition(flag)[0]

    def reply(self, code: bytes, found: File | None = None, clock_us: int = 0, marks: bytes = b"") -> Reply:
        """Return a reply with the flags that the client wants back, and the value if it asked for that."""
        if found is None:
            return self._head(code, {}) + b"\r\n"
        return self._reply_with(code, found, self.seconds_seen_by("t", found, clock_us), marks)

    def created(self, version: int, content: Content, marks: bytes = b"") -> Reply:
        """Return the reply about a file that this command has created."""
        exptimes = [self.numbers[letter] for letter in self._flags_before("t") if letter in "NT"]
        seconds = _as_seconds_left(exptimes[-1]) if exptimes else _NEVER
        return self._reply_with(b"HD", File(version, 0, size_of(content), content), seconds, marks)

    def _reply_with(self, code: bytes, found: File, seconds: int, marks: bytes) -> Reply:
        size = found.size
        flags = flags_of(found.attributes) & CLIENT_FLAGS
        # Reads aren't tracked, so h and l are constant.
        values = {"c": found.version, "f": flags, "h": 1, "l": 0, "s": size, "t": seconds}
        if "v" in self.flags and "v" in self.returned:
            return with_value(self._head(b"VA %d" % size, values) + marks, found)
        return self._head(code, values) + marks + b"\r\n"

    def _head(self, head: bytes, values: Mapping[str, int]) -> bytes:
        for letter, token in self.flags.items():
            if letter == "k":
                head += b" k" + self.key
                if "b" in self.flags:
                    head += b" b"
            elif letter == "O":
                head += b" O" + token
            elif letter in values and letter in self.returned:
                head += b" %b%d" % (letter.encode(), values[letter])
        return head


def _number(letter: str, token: bytes, now: float) -> int:
    """Return what a token means that is a number or time."""
    if letter == "C":
        return version_of(token)
    if letter in "NRT":
        return seconds_to_live(token, now)
    return number_of(token, f"the token of {letter}", CLIENT_FLAGS if letter == "F" else NUMBER_MAX)


def seconds_left(found: File, clock_us: int) -> int:
    """Return how long a file has left to live, or -1 if it doesn't expire."""
    return found.exptime(clock_us) or _NEVER


def _as_seconds_left(exptime: int) -> int:
    """Return how long a file has left to live that has just been given this exptime."""
    return max(exptime, 0) if exptime else _NEVER
