"""How a command is described: its usage, whether content follows, and how its words become a request."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from fileserver.protocol.fields import LineError, change_number, client_name
from fileserver.protocol.requests import Part
from fileserver.store.commands import FLAGS, FLAGS_MAX, Field, Identity

RequestHead: TypeAlias = tuple[int, bytes, int, int]
"""The first fields of a :class:`~fileserver.protocol.requests.Request`: operation, name, argument and exptime."""

RequestTail: TypeAlias = tuple[Identity | None, tuple[Field, ...], Part | None]
"""The last three fields."""

NO_TAIL: Final[RequestTail] = (None, (), None)


class Command:
    """One command of the protocol."""

    __slots__ = ("_words_max", "_words_min", "make_head", "numbytes_at", "usage")

    def __init__(self, usage: str, make_head: Callable[[list[bytes], int], RequestHead]) -> None:
        """``make_head`` gets as many words as ``usage`` allows, and the size limit of files. It may raise LineError."""
        words = usage.split()
        self.usage: Final = usage
        self.numbytes_at: Final = words.index("<numbytes>") if "<numbytes>" in words else 0
        """Which word is the size of the content that follows the line; 0 if no content follows."""
        self.make_head: Final = make_head
        self._words_max = len(words)
        self._words_min = sum(not word.startswith("[") for word in words)

    def content_bytes(self, words: list[bytes], max_file_bytes: int) -> int:
        """Return the size of the content that follows the line. Raises LineError."""
        if len(words) <= self.numbytes_at:
            raise LineError(f"numbytes is missing; usage: {self.usage}", is_end_unknown=True)
        numbytes = words[self.numbytes_at]
        if not numbytes.isdigit():
            why = f"numbytes is not a whole number, or the name contains a space; usage: {self.usage}"
            raise LineError(why, is_end_unknown=True)
        size_bytes = int(numbytes)
        bytes_max = self.content_bytes_max(max_file_bytes)
        if size_bytes > bytes_max:
            raise LineError(f"content is larger than {bytes_max} bytes", is_end_unknown=True)
        return size_bytes

    def content_bytes_max(self, max_file_bytes: int) -> int:
        """Return how large the content may be."""
        return max_file_bytes

    def parse(self, words: list[bytes], max_file_bytes: int) -> tuple[RequestHead, RequestTail]:
        """Return what a line of this command says. Raises LineError."""
        if len(words) < self._words_min:
            raise LineError(f"a field is missing; usage: {self.usage}")
        if len(words) > self._words_max:
            raise LineError(f"too many fields; usage: {self.usage}")
        return self.make_head(words, max_file_bytes), NO_TAIL


class SettingsCommand(Command):
    """A command that is followed by settings. They have a limit of their own, whatever the limit of files is."""

    __slots__ = ("_bytes_max",)

    def __init__(self, usage: str, make_head: Callable[[list[bytes], int], RequestHead], bytes_max: int) -> None:
        super().__init__(usage, make_head)
        self._bytes_max: Final = bytes_max

    def content_bytes_max(self, max_file_bytes: int) -> int:
        """Return the limit of the settings."""
        return self._bytes_max


class RepeatableChange(Command):
    """A command with ``once <client> <number>`` in front of it."""

    __slots__ = ("_change",)

    def __init__(self, change: Command) -> None:
        super().__init__(
            f"once <client> <number> {change.usage}",
            lambda words, max_file_bytes: change.make_head(words[3:], max_file_bytes),
        )
        self._change: Final = change

    def content_bytes_max(self, max_file_bytes: int) -> int:
        """Return the limit of the change itself."""
        return self._change.content_bytes_max(max_file_bytes)

    def parse(self, words: list[bytes], max_file_bytes: int) -> tuple[RequestHead, RequestTail]:
        """See :class:`Command`."""
        head, _ = super().parse(words, max_file_bytes)
        return head, ((client_name(words[1]), change_number(words[2])), (), None)


class FlaggedChange(Command):
    """A command with ``flags <flags>`` in front of it: the file gets these flags of memcached's clients."""

    __slots__ = ()

    def __init__(self, change: Command) -> None:
        super().__init__(
            f"flags <flags> {change.usage}",
            lambda words, max_file_bytes: change.make_head(words[2:], max_file_bytes),
        )

    def parse(self, words: list[bytes], max_file_bytes: int) -> tuple[RequestHead, RequestTail]:
        """See :class:`Command`."""
        head, _ = super().parse(words, max_file_bytes)
        if not words[1].isdigit() or int(words[1]) > FLAGS_MAX:
            raise LineError(f"the flags are not a whole number from 0 to {FLAGS_MAX}")
        return head, (None, (FLAGS, head[1], int(words[1]), 0, b""), None)


class PartialRead(Command):
    """A command that returns a part of a file or of a list."""

    __slots__ = ("_make_part",)

    def __init__(
        self,
        usage: str,
        make_head: Callable[[list[bytes], int], RequestHead],
        make_part: Callable[[list[bytes]], Part],
    ) -> None:
        super().__init__(usage, make_head)
        self._make_part: Final = make_part

    def parse(self, words: list[bytes], max_file_bytes: int) -> tuple[RequestHead, RequestTail]:
        """See :class:`Command`."""
        head, _ = super().parse(words, max_file_bytes)
        return head, (None, (), self._make_part(words))
