"""The parser of memcached's protocol: bytes in chunks of any size become calls, without I/O.

Memcached goes on after any error, and takes the value after a malformed line for commands. This parser skips the value
if it knows its size, and otherwise ends the conversation.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

from fileserver.model.content.contents import PIECE_BYTES, Content
from fileserver.model.values import replace
from fileserver.protocol.input_buffer import InputBuffer
from fileserver.server.frontends.memcached import classic_commands, meta_commands
from fileserver.server.frontends.memcached.calls import Call, ChangeCall, Immediate
from fileserver.server.frontends.memcached.classic_commands import KEYS_MAX, Words, make_get, make_set, silenced
from fileserver.server.frontends.memcached.fields import BadLine, number_of
from fileserver.server.frontends.memcached.replies import ERROR, TOO_LARGE, client_error

LINE_BYTES_MAX: Final = 1024 * 1024
"""A get can have thousands of keys."""
_SHORT_LINE_BYTES: Final = 4096
"""Lines up to this size are cheap enough to copy and scan more than once."""
_WORDS_MAX: Final = KEYS_MAX + 2
"""Enough to see that a line has too many words for any command."""
_find_words: Final = re.compile(rb"[^ ]+").finditer
_COMMANDS: Final = {**classic_commands.COMMANDS, **meta_commands.COMMANDS}
_STORAGE_COMMANDS: Final = {**classic_commands.STORAGE_COMMANDS, **meta_commands.STORAGE_COMMANDS}
NO_BINARY_PROTOCOL: Final = Immediate(
    client_error("this port speaks memcached's text protocol, not the binary one"), is_last=True
)
_OTHER_PROTOCOLS: Final = {
    0x80: NO_BINARY_PROTOCOL,
    0x16: Immediate(client_error("this port speaks memcached's text protocol, not TLS"), is_last=True),
}
"""By the first byte that a client sends."""
_match_plain: Final = re.compile(rb"(?:get ([!-~]{1,250})|set ([!-~]{1,250}) 0 0 ([0-9]{1,9}))\r\n").match


class MemcachedParser(InputBuffer):
    """Parses what one client sends."""

    def __init__(self, max_file_bytes: int, now: Callable[[], float]) -> None:
        super().__init__()
        self._max_file_bytes: Final = max_file_bytes
        self._plain_bytes_max: Final = min(PIECE_BYTES, max_file_bytes)
        self._now: Final = now
        self._finish: Callable[[Content], Call] | None = None  # Makes a call of the value that is being read.
        self._long_line = bytearray()  # What has arrived of a long line. It is scanned only once.

    @property
    def in_request(self) -> bool:
        """True when a request has begun to arrive and is not complete."""
        return self._finish is not None or self._position < len(self._data) or bool(self._long_line)

    @property
    def held_bytes(self) -> int:
        """How much input is in memory."""
        return super().held_bytes + len(self._long_line)

    @property
    def large_content_bytes(self) -> int | None:
        """How much has arrived of a large value, or of a line that takes as much memory as one."""
        return len(self._long_line) if len(self._long_line) > PIECE_BYTES else super().large_content_bytes

    @property
    def why_incomplete(self) -> str:
        """What is wrong with the request that has begun to arrive if nothing follows."""
        return "the line or the value is shorter than announced, or doesn't end in CRLF"

    def announced(self) -> tuple[Call, int] | None:
        """Return the call whose large value is being read, as if that were empty, and its size; None for a line."""
        return None if self._finish is None else (self._finish(b""), self._content_bytes)

    def close(self) -> None:
        """Drop everything that has been fed, and ignore what follows."""
        super().close()
        self._finish = None
        self._long_line.clear()

    def next_requests(self, count_max: int) -> list[Call]:
        """Return the next requests that have arrived completely, at most ``count_max``."""
        calls: list[Call] = []
        while self._position < len(self._data) and len(calls) < count_max:
            if self._finish is not None:
                call = self._continue_value(self._finish)
            elif self._long_line:
                call = self._next_line()
            else:
                call = self._next_plain_call() or self._next_line()
            if call is None:
                break
            calls.append(call)
        self._data = self._data[self._position :]
        self._position = 0
        return calls

    def _next_plain_call(self) -> Call | None:
        """Return the next call if it is a simple get or set and complete, in a fraction of the time.

        This shortcut makes the port as fast as the line protocol's. It never decides that a call is malformed.
        """
        data = self._data
        match = _match_plain(data, self._position)
        if match is None:
            return None
        start = match.end()
        key, name, size = match.groups()
        if key is not None:
            self._position = start
            return make_get(key)
        end = start + int(size)
        if data[end : end + 2] != b"\r\n" or end - start > self._plain_bytes_max:
            return None
        self._position = end + 2
        return make_set(name, data[start:end])

    def _next_line(self) -> Call | None:
        data = self._data
        start = self._position
        if not self._long_line and data[start] in _OTHER_PROTOCOLS:
            self.close()
            return _OTHER_PROTOCOLS[data[start]]
        end = data.find(b"\n", start)
        stop = len(data) if end < 0 else end
        size_bytes = len(self._long_line) + stop - start
        if size_bytes >= LINE_BYTES_MAX:
            return self._stop(f"the line is longer than {LINE_BYTES_MAX} bytes")
        if end < 0:
            if size_bytes > _SHORT_LINE_BYTES:
                self._long_line += data[start:]
                self._position = len(data)
            return None
        self._position = end + 1
        line = data[start:end]
        if self._long_line:
            line = bytes(self._long_line) + line
            self._long_line.clear()
        return self._parse_line(_words_of(line.removesuffix(b"\r")))

    def _parse_line(self, words: Words) -> Call | None:
        if not words:
            return Immediate(ERROR)
        words_min, words_max, parse = _COMMANDS.get(words[0], (0, 0, None))
        if parse is None:
            return self._begin_value(words)
        if len(words) < words_min or (words_max is not None and len(words) > words_max):
            return Immediate(ERROR)
        try:
            return parse(words, self._now())
        except BadLine as error:
            return silenced(words, error.reply)

    def _unknown(self, last_word: bytes) -> Call:
        """Answer an unknown command. End the conversation if something may follow that isn't for this port.

        Otherwise a web page could have a browser send commands in the body of a request.
        """
        if last_word.startswith(b"HTTP/"):
            return self._stop("this port doesn't speak HTTP")
        if last_word.isdigit():
            self.close()
            return Immediate(ERROR, is_last=True)
        return Immediate(ERROR)

    def _begin_value(self, words: Words) -> Call | None:
        """Parse a line that is followed by a value."""
        words_min, words_max, size_at, parse = _STORAGE_COMMANDS.get(words[0], (0, 0, 0, None))
        if parse is None:
            return self._unknown(words[-1])
        if len(words) < words_min:
            return Immediate(ERROR)
        try:
            size_bytes = number_of(words[size_at], "the size of the value")
        except BadLine as error:
            return self._stop(str(error))
        self._content_bytes = self._missing_bytes = size_bytes
        if words_max is not None and len(words) > words_max:
            return self._skip_value(Immediate(ERROR))
        if size_bytes > self._max_file_bytes:
            return self._skip_value(silenced(words, TOO_LARGE))
        try:
            make_change = parse(words, self._now(), self._max_file_bytes)
        except BadLine as error:
            return self._skip_value(silenced(words, error.reply))
        self._finish = make_change if size_bytes > PIECE_BYTES else partial(_with_value, words[0], make_change)
        return self._continue_value(self._finish)

    def _skip_value(self, refusal: Immediate) -> Immediate:
        """Refuse a request without waiting for its value."""
        self._finish = _skip
        self._is_discarding = True
        return refusal

    def _continue_value(self, finish: Callable[[Content], Call]) -> Call | None:
        line_end = self._line_end_after_content()
        if line_end is None:
            return None
        if not line_end:
            return self._stop("bad data chunk: the value is longer than announced, or doesn't end in CRLF")
        content = self._take_content(line_end)
        self._finish = None
        return finish(content)

    def _stop(self, why: str) -> Immediate:
        self.close()
        return Immediate(client_error(why), is_last=True)


def _words_of(line: bytes) -> Words:
    if len(line) <= _SHORT_LINE_BYTES:
        return [word for word in line.split(b" ") if word]
    return [match[0] for match in islice(_find_words(line), _WORDS_MAX)]


def _with_value(command: bytes, make_change: Callable[[Content], ChangeCall], content: Content) -> ChangeCall:
    """Make the call for a small value, with what is needed to tell whether it is a sign-in."""
    return replace(make_change(content), value=content, is_set=command == b"set")


def _skip(_: Content) -> Call:
    """Stand for a value that is skipped."""
    return Immediate(b"")
