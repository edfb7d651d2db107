"""The parser of the line protocol: bytes in chunks of any size become requests, without I/O.

Feed a :class:`RequestParser` what has arrived, then ask it for the requests that are complete. Large content needn't be
collected: ask what is `announced`, and `divert` it.

A malformed request doesn't end the conversation if the parser can tell where the request ends: content that belongs to
it is discarded. Otherwise the parser stops, since it could mistake content for requests.

Telnet's options are skipped in request lines. Content is never changed.
"""

from __future__ import annotations

import re
from typing import Any, Final

from fileserver.model import commands
from fileserver.model.commands import AddToCounter, Proposal, RequestId, Write
from fileserver.model.content.contents import PIECE_BYTES, bytes_of
from fileserver.model.errors import Reason
from fileserver.model.files import MAX_FILE_BYTES_DEFAULT, flags_of, with_flags
from fileserver.model.formats.released.origins import fold_origin
from fileserver.model.queries import Read, ReadRange
from fileserver.model.s3.puts import put_of
from fileserver.model.values import replace
from fileserver.protocol import byte_counts
from fileserver.protocol.details import parse_attributes
from fileserver.protocol.fields import LineError
from fileserver.protocol.grammar import KEYED_PREFIX, TLS_HANDSHAKE, Syntax, find_syntax
from fileserver.protocol.input_buffer import InputBuffer
from fileserver.protocol.requests import ASK_FOR_CODES, LINE_BYTES_MAX, BadRequest, Introduce, Request, SetDetails
from fileserver.protocol.telnet import ESCAPE, match_sequences

_CR: Final = b"\r"
_CRLF: Final = b"\r\n"
_ATTRIBUTES: Final = b"attributes "
_LINE_BYTES_SEARCHED: Final = LINE_BYTES_MAX + len(_CRLF)
_NO_CHANGE_FOLLOWS: Final = "attributes must be followed by write, cas or copy"
_TRANSFERS: Final = frozenset((commands.Copy, commands.CopyVersion, commands.Rename))
_match_plain: Final = re.compile(
    rb"""(?:
        read[ ]([!-~]{1,1024})
        | (?:once[ ]([!-~]{1,64})[ ]([1-9][0-9]{0,17})[ ])?write[ ]([!-~]{1,1024})[ ]([0-9]{1,9})
          (?:[ ]([0-9]{1,9}))?
        | client[ ]([!-~]{1,64})
    )\r?\n""",
    re.VERBOSE,
).match
_match_fetch: Final = re.compile(rb"fetch ([!-~]{1,1024}) ([0-9]{1,18}) ([0-9]{1,18})\r\n").match
_match_incr: Final = re.compile(
    rb"""(?:once[ ]([!-~]{1,64})[ ]([1-9][0-9]{0,17})[ ])?
    incr[ ]([!-~]{1,1024})(?:[ ](-?[0-9]{1,18})(?:[ ]([0-9]{1,9}))?)?\r?\n""",
    re.VERBOSE,
).match
_match_put: Final = re.compile(
    rb"""attributes[ ]([0-9]{1,4})\r\n([^\r]{2,9999})\r\n
    (?:once[ ]([!-~]{1,64})[ ]([1-9][0-9]{0,17})[ ])?
    put-object[ ]([!-.0-~]{0,255}/[!-~]{0,768})[ ]([0-9]{1,9})\r\n""",
    re.VERBOSE,
).match


class RequestParser(InputBuffer):
    """Parses what one client sends."""

    def __init__(self, max_file_bytes: int = MAX_FILE_BYTES_DEFAULT) -> None:
        super().__init__()
        self._max_file_bytes = max_file_bytes
        self._plain_bytes_max = min(PIECE_BYTES, max_file_bytes)
        self._line = b""  # The beginning of a request line, up to the last of telnet's options in it.
        self._line_has_cr = False  # The last request line ended in CRLF.
        self._syntax: Syntax | None = None  # The syntax of the request whose content is being read.
        self._values: dict[str, Any] = {}  # What its line says.
        self._fault = ""  # What is wrong with that request.
        self._details: SetDetails | BadRequest | None = None  # For the next request.
        self.has_seen_attributes = False
        """Whether any request so far had attributes."""
        self.accepts_keys = False
        """Whether the client may send `KEYED_PREFIX`."""
        self.has_seen_keys = False
        self.wants_codes = False
        """Whether the client has sent `ASK_FOR_CODES`."""
        self.guards_folders = False
        """Whether to refuse to rename or copy a file onto a folder's marker, where listings would hide it."""

    @property
    def in_request(self) -> bool:
        """True when a request has begun to arrive and is not complete."""
        return self._syntax is not None or self._position < len(self._data) or bool(self._line or self._details)

    @property
    def why_incomplete(self) -> str:
        """What is wrong with the request that has begun to arrive if nothing follows."""
        if self._details and self._syntax is None and not self._line and self._position == len(self._data):
            return _NO_CHANGE_FOLLOWS
        if self._syntax is None or self._fault or self._content_bytes > PIECE_BYTES:
            return "lines and contents must end in CRLF or LF"
        return byte_counts.why_incomplete(self._content_bytes, b"".join(self._pieces) + self._data[self._position :])

    @property
    def needs_all_permissions(self) -> bool:
        """Whether the settings of a backup are being read."""
        return self._syntax is not None and self._syntax.kind is commands.EndImport

    def announced(self) -> tuple[Request, int] | None:
        """Return the request whose large content is being read, as if that were empty, and the content's size.

        Return None unless the content belongs to a file.
        """
        if self._syntax is None or not self._syntax.has_file_content:
            return None
        request = self._syntax.build({**self._values})
        assert not isinstance(request, SetDetails), "attributes aren't a file"
        if self._details is not None:
            request = _with_details(request, self._details)
        return request, self._content_bytes

    def lone_request(self, data: bytes) -> Read | Proposal | None:
        """Return the request if nothing is unparsed, and new data is exactly one plain read, write, incr or put.

        Otherwise return None, and leave the data for `feed`.
        """
        if self._data or self._syntax or self._line or self._details or self._stopped:
            return None
        match = _match_plain(data)
        if match is None:
            if match := _match_incr(data):
                return self._plain_incr(match) if match.end() == len(data) else None
            found = self._plain_put(data, 0) if data.startswith(_ATTRIBUTES) else None
            if found is None:
                return None
            put, end = found
            return put if end == len(data) else None
        name, client, number, written, numbytes, exptime, _ = match.groups()
        start = match.end()
        if not written:
            return Read(name) if name and start == len(data) else None
        content = data[start:-2]
        has_valid_size = len(content) == int(numbytes) <= self._plain_bytes_max
        # Without content, the line's own end must not pass for that of the content.
        if not has_valid_size or not data.startswith(_CRLF, start + len(content)):
            return None
        write = Write(written, content, int(exptime) if exptime else 0)
        return Proposal((write,), RequestId(client, int(number)) if client else None)

    def next_requests(self, count_max: int) -> list[Request]:
        """Return the next requests that have arrived completely, at most ``count_max``."""
        requests: list[Request] = []
        data = self._data
        position = 0
        while position < len(data) and len(requests) < count_max:
            # The shortcuts for complete reads and writes save a tenth of a server's CPU time. They never reject a
            # request: whatever they don't recognize falls through to the grammar.
            is_between_requests = self._syntax is None and not self._line and self._details is None
            if is_between_requests and (match := _match_plain(data, position)):
                start = match.end()
                if name := match[1]:
                    requests.append(Read(name))
                    position = start
                    continue
                _, client, number, name, numbytes, exptime, author = match.groups()
                if author:  # Named clients send this in front of each change.
                    requests.append(Introduce(author))
                    position = start
                    continue
                end = start + int(numbytes)
                if data[end : end + 2] == _CRLF and end - start <= self._plain_bytes_max:
                    write = Write(name, data[start:end], int(exptime) if exptime else 0)
                    requests.append(Proposal((write,), RequestId(client, int(number)) if client else None))
                    position = end + 2
                    continue
            if data.startswith(_ATTRIBUTES, position) and (found := self._plain_put(data, position)):
                put, position = found
                requests.append(put)
                continue
            if is_between_requests and (match := _match_fetch(data, position)):  # Each GetObject of S3.
                with_details = True  # A keyword argument would allocate a dictionary for each request.
                requests.append(ReadRange(match[1], int(match[2]), int(match[3]), None, with_details))
                position = match.end()
                continue
            if is_between_requests and (match := _match_incr(data, position)):
                requests.append(self._plain_incr(match))
                position = match.end()
                continue
            self._position = position
            request = self._next_request()
            data = self._data
            position = self._position
            self._position = 0
            if request is None:
                break
            self._collect(request, requests)
        self._data = data[position:]
        return requests

    def _collect(self, request: Request | SetDetails, requests: list[Request]) -> None:
        """Add a request to the list, or keep attributes for the next one."""
        if isinstance(request, SetDetails):
            self.has_seen_attributes = True
            self._details = BadRequest("attributes were sent twice", close=False) if self._details else request
        elif self._details is not None:
            requests.append(_with_details(request, self._details))
            self._details = None
        else:
            requests.append(request)

    def _plain_incr(self, match: re.Match[bytes]) -> Proposal:
        client, number, name, amount, exptime = match.groups()
        command = AddToCounter(name, int(amount or 1), int(exptime or 0), self._max_file_bytes)
        return Proposal((command,), RequestId(client, int(number)) if client else None)

    def _plain_put(self, data: bytes, position: int) -> tuple[Proposal, int] | None:
        """Return a complete and valid put that has the form of `encode_put`, and where it ends; otherwise None."""
        if self._syntax or self._line or self._details:
            return None
        match = _match_put(data, position)
        if match is None:
            return None
        json_bytes, encoded, client, number, name, numbytes = match.groups()
        start = match.end()
        end = start + int(numbytes)
        if len(encoded) != int(json_bytes) or data[end : end + 2] != _CRLF or end - start > self._plain_bytes_max:
            return None
        try:
            write = Write(name, data[start:end], 0, parse_attributes(encoded))
        except ValueError:
            return None
        self.has_seen_attributes = True
        return put_of(write, RequestId(client, int(number)) if client else None), end + 2

    def _next_request(self) -> Request | SetDetails | None:
        if self._syntax is not None:
            return self._continue_content(self._syntax)
        data = self._data
        start = self._position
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
                return BadRequest("empty line; try help", close=False)
        try:
            prefix, syntax = find_syntax(words, accepts_keys=self.accepts_keys)
            if prefix is KEYED_PREFIX:
                self.has_seen_keys = True
            has_content = syntax.content_attribute and words[syntax.words_before_content :]
            if has_content:
                return self._begin_content(prefix, syntax, words)
            values = syntax.parse(prefix, words, self._max_file_bytes)
            if syntax.kind in _TRANSFERS and self.guards_folders:
                _check_target(values["name"], values["target"])
            return syntax.build(values)
        except LineError as error:
            if error.is_end_unknown:
                return self._stop(str(error), error.reason)
            return BadRequest(str(error), close=False, reason=error.reason)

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
            text_end = end if escape_at < 0 else escape_at
            line = self._line + data[start:text_end]
            if len(line.removesuffix(_CR)) > LINE_BYTES_MAX or line.startswith(TLS_HANDSHAKE):
                return line
            if escape_at < 0:
                break
            sequences = match_sequences(data, escape_at)
            if sequences is None:
                return None
            self.wants_codes |= ASK_FOR_CODES in sequences[0]
            self._position = sequences.end()
            is_stray = self._position == escape_at + 1
            self._line = line + ESCAPE if is_stray else line
        if line_end < 0:
            return None
        self._position = line_end + 1
        self._line = b""
        return line

    def _begin_content(
        self, prefix: tuple[str, ...], syntax: Syntax, words: list[bytes]
    ) -> Request | SetDetails | None:
        self._content_bytes = self._missing_bytes = syntax.content_bytes(prefix, words, self._max_file_bytes)
        try:
            self._values = syntax.parse(prefix, words, self._max_file_bytes)
        except LineError as error:
            self._fault = str(error)
            self._is_discarding = True
        self._syntax = syntax
        return self._continue_content(syntax)

    def _continue_content(self, syntax: Syntax) -> Request | SetDetails | None:
        line_end = self._line_end_after_content()
        if line_end is None:
            return None
        if not line_end or (line_end == b"\n" and self._has_counted_cr()):
            return self._stop(self._why_no_line_end())
        content = self._take_content(line_end)
        fault = self._fault
        self._fault = ""
        values = self._values
        self._values = {}
        self._syntax = None
        if not fault:
            return syntax.build(values, content)
        if syntax.kind is SetDetails:  # The change that follows must not be made without its attributes.
            return self._stop(fault)
        return BadRequest(fault, close=False)

    def _has_counted_cr(self) -> bool:
        """Tell whether the content's last byte belongs to the line end: numbytes is one too high.

        Clients don't mix the two line ends, so CR LF after a request line with CR LF is one line end.
        """
        return self._line_has_cr and self._last_byte == _CR

    def _why_no_line_end(self) -> str:
        if self._fault or self._content_bytes > PIECE_BYTES:
            return f"no line end follows the {self._content_bytes} bytes of content; check numbytes"
        return byte_counts.why_no_line_end(self._content_bytes, b"".join(self._pieces) + self._data[self._position :])

    def _stop(self, why: str, reason: Reason = Reason.BAD_SYNTAX) -> BadRequest:
        self.close()
        return BadRequest(why, close=True, reason=reason)

    def close(self) -> None:
        """Drop everything that has been fed, and ignore what follows."""
        super().close()
        self._line = b""
        self._syntax = None
        self._details = None


def _check_target(name: bytes, target: bytes) -> None:
    if target.endswith(b"/") and not name.endswith(b"/"):
        full_name = target + name.rpartition(b"/")[2]
        raise LineError(f"the target is a folder: give the file's full new name, such as {full_name.decode()}")


def _with_details(request: Request, details: SetDetails | BadRequest) -> Request:
    """Return a request with the attributes that were sent in front of it."""
    if isinstance(request, BadRequest):
        return request
    if isinstance(details, BadRequest):
        return details
    if not isinstance(request, Proposal):
        return BadRequest(_NO_CHANGE_FOLLOWS, close=False)
    command = request.commands[-1]
    if not hasattr(command, "attributes"):
        return BadRequest(_NO_CHANGE_FOLLOWS, close=False)
    try:
        attributes = with_flags(flags_of(command.attributes), parse_attributes(bytes_of(details.content)))
    except ValueError as error:
        return BadRequest(str(error), close=False)
    if isinstance(command, commands.ImportFile | commands.ImportVersion):
        command = replace(command, modified_us=details.modified_us)
        attributes = fold_origin(attributes, details.origin)
    elif details.modified_us or details.origin:
        return BadRequest("only an import can set the date of a file; use the attribute mtime", close=False)
    elif isinstance(command, commands.Copy | commands.CopyVersion):
        command = replace(command, keeps_attributes=False)
    if attributes:
        command = replace(command, attributes=attributes)
    return Proposal((*request.commands[:-1], command), request.once, request.is_transaction)
