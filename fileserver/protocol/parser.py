"""The parser of the line protocol: bytes in chunks of any size become requests, without I/O.

Feed a :class:`RequestParser` what has arrived, then ask it for the requests that are complete.

A malformed request doesn't end the conversation if the parser can tell where the request ends: content that belongs to
it is discarded. Otherwise the parser stops, since it could mistake content for requests.

Telnet's options are skipped in request lines. Content is never changed.
"""

from __future__ import annotations

import re
from typing import Final

from fileserver.protocol import byte_counts
from fileserver.protocol.command import NO_TAIL, Command, RequestHead, RequestTail
from fileserver.protocol.fields import LineError
from fileserver.protocol.input_buffer import InputBuffer
from fileserver.protocol.request_line import COMMANDS, TLS_HANDSHAKE, find_command
from fileserver.protocol.requests import (
    LINE_BYTES_MAX,
    MAX_FILE_BYTES_DEFAULT,
    READ,
    BadRequest,
    Request,
    make_request,
)
from fileserver.protocol.telnet import ESCAPE, match_sequences
from fileserver.store.commands import IMPORT_END, WRITE
from fileserver.store.contents import PART_BYTES, pieces_of
from fileserver.store.settings import why_not_storable

_CR: Final = b"\r"
_CRLF: Final = b"\r\n"
_LINE_BYTES_SEARCHED: Final = LINE_BYTES_MAX + len(_CRLF)
_match_plain: Final = re.compile(
    rb"""(?:
        read[ ]([!-~]{1,250})
        | (?:once[ ]([!-~]{1,64})[ ]([1-9][0-9]{0,17})[ ])?write[ ]([!-~]{1,250})[ ]([0-9]{1,9})
    )\r?\n""",
    re.VERBOSE,
).match


class RequestParser(InputBuffer):
    """Parses what one client sends."""

    __slots__ = (
        "_content_bytes",
        "_fault",
        "_head",
        "_line",
        "_line_has_cr",
        "_max_file_bytes",
        "_plain_bytes_max",
        "_tail",
    )

    def __init__(self, max_file_bytes: int = MAX_FILE_BYTES_DEFAULT) -> None:
        super().__init__()
        self._max_file_bytes = max_file_bytes
        self._plain_bytes_max = min(PART_BYTES, max_file_bytes)
        self._line = b""  # The beginning of a request line, up to the last of telnet's options in it.
        self._line_has_cr = False  # The last request line ended in CRLF.
        self._head: RequestHead | None = None  # Of the request whose content is being read.
        self._tail: RequestTail = NO_TAIL  # Of the same request.
        self._fault = ""  # What is wrong with that request.
        self._content_bytes = 0  # The size of its content.

    @property
    def in_request(self) -> bool:
        """True when a request has begun to arrive and is not complete."""
        return self._head is not None or self._position < len(self._data) or bool(self._line)

    @property
    def why_incomplete(self) -> str:
        """What is wrong with the request that has begun to arrive if nothing follows."""
        if self._head is None or self._fault or self._content_bytes > PART_BYTES:
            return "lines and contents must end in CRLF or LF"
        return byte_counts.why_incomplete(self._content_bytes, b"".join(self._pieces) + self._data[self._position :])

    def next_requests(self, count_max: int) -> list[Request | BadRequest]:
        """Return the next requests that have arrived completely, at most ``count_max``."""
        requests: list[Request | BadRequest] = []
        while self._position < len(self._data) and len(requests) < count_max:
            request = self._next_plain_request() or self._next_request()
            if request is None:
                break
            requests.append(request)
        self._data = self._data[self._position :]
        self._position = 0
        return requests

    def _next_plain_request(self) -> Request | None:
        """Return the next request if it is of the most frequent kinds and complete, in a quarter of the time.

        Without this shortcut a server takes a tenth more processor time. It never decides that a request is malformed.
        """
        data = self._data
        match = _match_plain(data, self._position)
        if match is None or self._head is not None or self._line:
            return None
        start = match.end()
        read_name, client, number, name, numbytes = match.groups()
        if read_name is not None:
            self._position = start
            return make_request((READ, read_name, 0, 0, b"", None, (), None))
        once = None if client is None else (client, int(number))
        end = start + int(numbytes)
        if data[end : end + 2] != _CRLF or end - start > self._plain_bytes_max:
            return None
        self._position = end + 2
        return make_request((WRITE, name, 0, 0, data[start:end], once, (), None))

    def _next_request(self) -> Request | BadRequest | None:
        if self._head is not None:
            return self._continue_content(self._head)
        data, start = self._data, self._position
        line_end = data.find(b"\n", start, start + _LINE_BYTES_SEARCHED)
        line = data[start:line_end] if line_end >= 0 else None
        if line is None or self._line or ESCAPE in line:
            line = self._next_unusual_line()
            if line is None:
                return None
        else:
            self._position = line_end + 1
        self._line_has_cr = line.endswith(_CR)
        if self._line_has_cr:
            line = line[:-1]
        if len(line) > LINE_BYTES_MAX:
            return self._stop(f"the line is longer than {LINE_BYTES_MAX} bytes")
        words = line.split(b" ")
        if b"" in words or b"\t" in line:
            words = [word for word in line.replace(b"\t", b" ").split(b" ") if word]
            if not words:
                return BadRequest("empty line; try help", False)
        try:
            command = COMMANDS.get(words[0]) or find_command(words)
            if command.numbytes_at:
                return self._begin_content(command, words)
            head, tail = command.parse(words, self._max_file_bytes)
            return make_request((*head, b"", *tail))
        except LineError as error:
            return self._stop(str(error)) if error.is_end_unknown else BadRequest(str(error), False)

    def _next_unusual_line(self) -> bytes | None:
        """Return a line that is incomplete, or contains telnet's options, without these; None if more has to arrive.

        Return the beginning if that is enough to refuse it.
        """
        data = self._data
        while True:
            start = self._position
            end_max = start + _LINE_BYTES_SEARCHED - len(self._line)
            line_end = data.find(b"\n", start, end_max)
            end = end_max if line_end < 0 else line_end
            escape_at = data.find(ESCAPE, start, end)
            line = self._line + data[start : end if escape_at < 0 else escape_at]
            if len(line.removesuffix(_CR)) > LINE_BYTES_MAX or line.startswith(TLS_HANDSHAKE):
                return line
            if escape_at < 0:
                break
            sequences = match_sequences(data, escape_at)
            if sequences is None:
                return None
            self._position = sequences.end()
            is_stray = self._position == escape_at + 1
            self._line = line + ESCAPE if is_stray else line
        if line_end < 0:
            return None
        self._position = line_end + 1
        self._line = b""
        return line

    def _begin_content(self, command: Command, words: list[bytes]) -> Request | BadRequest | None:
        size_bytes = command.content_bytes(words, self._max_file_bytes)
        try:
            head, self._tail = command.parse(words, self._max_file_bytes)
        except LineError as error:
            head = (0, b"", 0, 0)
            self._fault = str(error)
            self._is_discarding = True
        self._head = head
        self._content_bytes = self._missing_bytes = size_bytes
        return self._continue_content(head)

    def _continue_content(self, head: RequestHead) -> Request | BadRequest | None:
        line_end = self._line_end_after_content()
        if line_end is None:
            return None
        if not line_end or (line_end == b"\n" and self._has_counted_cr()):
            return self._stop(self._why_no_line_end())
        content = self._take_content(line_end)
        fault, self._fault = self._fault, ""
        self._head = None
        if head[0] == IMPORT_END and (why := why_not_storable(b"".join(pieces_of(content)))):
            fault = f"these aren't the users and quotas of a backup: {why}"
        return BadRequest(fault, False) if fault else make_request((*head, content, *self._tail))

    def _has_counted_cr(self) -> bool:
        """Tell whether the content's last byte belongs to the line end: numbytes is one too high.

        Clients don't mix the two line ends, so CR LF after a request line with CR LF is one line end.
        """
        return self._line_has_cr and bool(self._pieces) and self._pieces[-1].endswith(_CR)

    def _why_no_line_end(self) -> str:
        if self._fault or len(self._pieces) > 1:
            return f"no line end follows the {self._content_bytes} bytes of content; check numbytes"
        return byte_counts.why_no_line_end(self._content_bytes, b"".join(self._pieces) + self._data[self._position :])

    def _stop(self, why: str) -> BadRequest:
        self.close()
        return BadRequest(why, True)

    def close(self) -> None:
        """Drop everything that has been fed, and ignore what follows."""
        super().close()
        self._line = b""
        self._head = None
