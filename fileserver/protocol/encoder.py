"""Encodes requests for the line protocol, according to :mod:`fileserver.protocol.grammar`.

ValueError means that the protocol has no form for a request, or that a field would change the structure of the line.
Limits, such as the length of names, are left to the server.
"""

from __future__ import annotations

import re
from typing import Any, Final

from fileserver.model.commands import Command, ImportFile, ImportVersion, KeyedId, Proposal, RequestId, Write
from fileserver.model.content.contents import bytes_of, loaded_pieces
from fileserver.model.files import VERSION_MAX, flags_of
from fileserver.model.queries import ListAllVersions, ListFiles, ListVersions, Read, ReadRange
from fileserver.model.values import replace
from fileserver.protocol.details import encode_attributes
from fileserver.protocol.fields import NUMBYTES, ORIGIN
from fileserver.protocol.grammar import GRAMMAR, Syntax
from fileserver.protocol.requests import Begin, Commit, Request

_JOINED_BYTES_MAX: Final = 256 * 1024
"""Content up to this size is copied, so that one system call sends the request."""
_TELNET_ESCAPE: Final = 0xFF
_is_plain: Final = re.compile(rb"[!-~]+").fullmatch
_is_word: Final = re.compile(rb"[^\s\xff]+").fullmatch
_SYNTAXES_OF: Final = {
    syntax.kind: [each for each in GRAMMAR.values() if each.kind is syntax.kind] for syntax in GRAMMAR.values()
} | {syntax.extension.kind: [syntax] for syntax in GRAMMAR.values() if syntax.extension}


def encode_request(request: Request) -> list[bytes]:
    """Return the bytes of a request in pieces, without copying large content. Raises ValueError.

    A transaction becomes ``begin``, its commands and ``commit``, and each of these gets a reply. A proposal's author
    isn't sent: the server takes it from `Introduce` and `SignIn`.
    """
    # Plain reads and writes are most requests, and take a third of the time without the grammar.
    if type(request) is Read and request.version is None and _is_plain(request.name):
        return [b"read %b\r\n" % request.name]
    if type(request) is ReadRange and request.version is None and _is_plain(request.name):  # Each get of S3.
        if not request.with_details:
            word = b"range"
        elif request.with_identity:
            word = b"excerpt"
        else:
            word = b"fetch"
        return [b"%b %b %d %d\r\n" % (word, request.name, request.start, request.length)]
    if type(request) is not Proposal:
        return _encode(request, request.once if type(request) is Commit else None)
    if not request.is_transaction:
        (command,) = request.commands
        return _plain_write(command, request.once) or _encode(command, request.once)
    pieces = _encode(Begin(), None)
    for command in request.commands:
        pieces += _encode(command, None)
    return pieces + _encode(Commit(), request.once)


def encode_put(write: Write, once: RequestId | None) -> list[bytes] | None:
    """Return a small put (`model.s3.puts`) as one request; None if it has to be sent as a transaction."""
    name = write.name
    content = bytes_of(write.content)
    attributes = write.attributes
    if write.exptime or flags_of(attributes) or not _is_word(name) or (once is not None and not _is_word(once.client)):
        return None
    encoded = encode_attributes(attributes)
    prefix = b"" if once is None else b"once %b %d " % (once.client, once.number)
    return [
        b"attributes %d\r\n%b\r\n%bput-object %b %d\r\n%b\r\n"
        % (len(encoded), encoded, prefix, name, len(content), content)
    ]


def encode_line(proposal: Proposal, content_bytes: int) -> bytes:
    """Return the line of a change whose content and line end the caller sends. Raises ValueError.

    In a transaction that is the last command, and the others come before its line.
    """
    *before, command = proposal.commands
    syntax = _syntax_for(command)
    if not syntax.content_attribute:
        raise ValueError("only a change that has content can be streamed")
    if not proposal.is_transaction:
        return _line(syntax, command, proposal.once, content_bytes)
    pieces = [piece for each in (Begin(), *before) for piece in _encode(each, None)]
    return b"".join(pieces) + _line(syntax, command, None, content_bytes)


def _plain_write(write: Command, once: RequestId | None) -> list[bytes] | None:
    if not (type(write) is Write or (type(write) is ImportFile and once is None)):
        return None
    name = write.name
    content = write.content
    if write.exptime or write.attributes or type(content) is not bytes or len(content) > _JOINED_BYTES_MAX:
        return None
    if not _is_plain(name) or type(once) is KeyedId or (once is not None and not _is_plain(once.client)):
        return None
    if type(write) is ImportFile:  # A restore sends one for each file.
        date = b"attributes 2 %d\r\n{}\r\n" % write.modified_us if write.modified_us else b""
        return [b"%bimport-file %b %d %d\r\n%b\r\n" % (date, name, write.version, len(content), content)]
    prefix = b"" if once is None else b"once %b %d " % (once.client, once.number)
    return [b"%bwrite %b %d\r\n%b\r\n" % (prefix, name, len(content), content)]


def _encode(request: Any, once: RequestId | None) -> list[bytes]:
    if type(request) is ListFiles and (
        request.start
        or request.limit is not None
        or not request.with_details == request.with_folders == request.with_fates
        or request.at is not None
    ):
        # A page needs a count, and a start in front of its prefix.
        limit = VERSION_MAX if request.limit is None else request.limit
        request = replace(request, start=request.start or request.prefix, limit=limit)
    elif type(request) is ListAllVersions and not request.start and request.prefix:
        request = replace(request, start=request.prefix, before=VERSION_MAX)
    elif type(request) is ListVersions and request.limit is None and request.before != VERSION_MAX:
        request = replace(request, limit=VERSION_MAX)
    syntax = _syntax_for(request)
    content = getattr(request, syntax.content_attribute) if syntax.content_attribute else None
    if content is None:
        return [_line(syntax, request, once, None)]
    pieces = loaded_pieces(content)
    size_bytes = sum(map(len, pieces))
    pieces = (_line(syntax, request, once, size_bytes), *pieces, b"\r\n")
    return [b"".join(pieces)] if size_bytes <= _JOINED_BYTES_MAX else [*pieces]


def _syntax_for(request: object) -> Syntax:
    if type(request) is ListFiles and request.at is not None:
        return GRAMMAR[b"past"]
    for syntax in _SYNTAXES_OF.get(type(request), ()):
        if not syntax.fixed or all(getattr(request, name) == value for name, value in syntax.fixed.items()):
            return syntax
    raise ValueError(f"the line protocol has no form for this {type(request).__name__}")


def _line(syntax: Syntax, request: Any, once: RequestId | None, content_bytes: int | None) -> bytes:
    words: list[bytes] = []
    number = len(syntax.fields)
    for name, parse, encode, default in reversed(syntax.fields):
        number -= 1
        value = content_bytes if parse is NUMBYTES.parse else getattr(request, name, default)
        if words or value != default or number < syntax.required:  # Defaults at the end are left out.
            words.append(encode(value))
    words.append(syntax.word)
    words.reverse()
    attributes = getattr(request, "attributes", ())
    if flags := flags_of(attributes):
        if not syntax.flags or once is not None:
            raise ValueError(f"the line protocol can't set flags with this {syntax.word.decode()}")
        words[:0] = b"flags", b"%d" % flags
    if once is not None:
        if not syntax.once:
            raise ValueError(f"once can't precede {syntax.word.decode()}")
        if type(once) is KeyedId:
            words[:0] = b"keyed", once.client, once.note
        else:
            words[:0] = b"once", once.client, b"%d" % once.number
    line = b" ".join(words)
    if line.split() != words or _TELNET_ESCAPE in line:
        raise ValueError(f"a field of {syntax.word.decode()} is empty, or contains white space or the byte FF")
    modified_us = getattr(request, "modified_us", 0)
    attributes_in_line = 1 if flags else 0
    replaces_attributes = not getattr(request, "keeps_attributes", True)
    if len(attributes) > attributes_in_line or modified_us or replaces_attributes:
        encoded = encode_attributes(attributes, is_request=True)
        date = b" %d" % modified_us if modified_us else b""
        if type(request) in (ImportFile, ImportVersion):
            from fileserver.model.formats.released.origins import unfold_origin  # noqa: PLC0415 - only for restores

            _, origin = unfold_origin(attributes)
            if origin:
                date = b" %d %b" % (modified_us, ORIGIN.encode(origin))
        return b"attributes %d%b\r\n%b\r\n%b\r\n" % (len(encoded), date, encoded, line)
    return line + b"\r\n"
