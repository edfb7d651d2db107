"""``/files?format=zip``: the files with a prefix, as they were at one instant. Like ``get``, it leaves out locks."""

from __future__ import annotations

import re
import stat
import time
from collections.abc import AsyncGenerator, AsyncIterator
from http import HTTPStatus
from tempfile import SpooledTemporaryFile
from typing import Final
from urllib.parse import quote

from fileserver.client.session import Download
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import Prefix, parameters
from fileserver.gateway.rest.zip_writer import ZipMember, ZipWriter
from fileserver.gateway.upstreams import Upstream, content_of
from fileserver.host.http.errors import Problem
from fileserver.host.logs.file_trail import current_trail
from fileserver.model.answers import FilePage
from fileserver.model.attributes.metadata import mode_in, parse_mtime
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import MICROSECONDS, MTIME_ATTRIBUTE, File, Name
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.names import path_of
from fileserver.model.queries import Dump

_DIRECTORY_IN_MEMORY_BYTES: Final = 1 << 20
_COLLECTED_BYTES: Final = 64 * 1024
_UNSAFE_BYTE: Final = re.compile(rb"[\\\0]|(?<=^[A-Za-z]):")
"""A separator on Windows, the end of a string in C, and the colon of a drive."""
_FALSE_ESCAPE: Final = re.compile(rb"(?i)%(?=(25)*(00|5C))|(?<=^[A-Z])%(?=(25)*3A)|(?<![^/])%(?=(25)*2F(?![^/]))")
"""A percent sign that could be taken for one of `_safe_path`. Others stay, so that most paths are unchanged."""
_ESCAPED_DOT: Final = re.compile(rb"(?i)%(25)*2E")
_is_only_dots: Final = re.compile(rb"[\0- \x7f]*+(?:\.[\0- \x7f]*+){1,2}").fullmatch
"""Whether a segment is ``.`` or ``..``, at least to programs that drop spaces or control characters."""


async def zip_response(request: Request, upstream: Upstream) -> Response:
    """Return a zip archive, whose paths begin after the last slash of the prefix."""
    prefix = Prefix.parse(parameters(request, "prefix", "format"))
    dump = await upstream.download(Dump(prefix.stem, with_details=True))
    await dump.receive()  # The files follow the head.
    files = _selected(dump, prefix)
    first = await anext(files, None)
    if first is None and prefix.path:
        raise Problem(HTTPStatus.NOT_FOUND, "no file has this prefix")
    title = quote(prefix.path.rstrip(b"/").rpartition(b"/")[2], safe="") or "files"
    headers = {
        "Content-Disposition": f"attachment; filename=\"{title}.zip\"; filename*=UTF-8''{title}.zip",
        "Cache-Control": "no-store",
        "Content-Type": "application/zip",
    }
    return Response(HTTPStatus.OK, headers, _archive(dump, first, files, prefix.path.rfind(b"/") + 1))


async def _selected(dump: Download, prefix: Prefix) -> AsyncIterator[tuple[Name, File]]:
    """Yield the files with the prefix. The access log names those that become members, instead of the prefix."""
    trail = current_trail.get()
    if trail is not None:
        trail.forget_prefixes()
    async for page in dump.pages(FilePage):
        for name, file in page.files:
            if prefix.selects(name):
                if trail is not None and not is_lock(file):
                    trail.add_name(name)
                yield name, file


async def _archive(
    dump: Download, current: tuple[Name, File] | None, others: AsyncIterator[tuple[Name, File]], cut_bytes: int
) -> AsyncGenerator[bytes, None]:
    """Yield an archive of files, without the first ``cut_bytes`` of their paths."""
    with SpooledTemporaryFile(_DIRECTORY_IN_MEMORY_BYTES) as directory:
        writer = ZipWriter(directory)
        collected = bytearray()
        while current is not None:
            name, file = current
            path = path_of(name)[cut_bytes:]
            content = bytes_of(file.content)
            if is_lock(file):  # Only here, because a folder with nothing but locks does exist.
                pass
            elif len(content) < file.size:
                yield bytes(collected)
                collected.clear()
                async for chunk in writer.add_streamed(_entry(path, file), content_of(dump)):
                    yield chunk
            elif path or content:  # Otherwise it stands for the folder itself.
                collected += writer.add(_entry(path, file), content)
            if len(collected) >= _COLLECTED_BYTES:
                yield bytes(collected)
                collected.clear()
            current = await anext(others, None)
        yield bytes(collected)
        for chunk in writer.finish():
            yield chunk


def _entry(path: bytes, file: File) -> ZipMember:
    """Describe a file. Whatever its attributes say, it is never a link and never set-user-ID."""
    attributes = dict(file.attributes)
    mtime_ns = parse_mtime(attributes.get(MTIME_ATTRIBUTE, ""))
    if mtime_ns is None:
        modified = file.modified_us // MICROSECONDS or int(time.time())
    else:
        modified = mtime_ns // 10**9
    mode = mode_in(attributes, is_folder=path.endswith(b"/"))
    if path.endswith(b"/") and not file.size:
        return ZipMember(_safe_path(path[:-1]) + b"/", 0, modified, mode or stat.S_IFDIR | 0o755)
    if mode is None or not stat.S_ISREG(mode):  # The permissions of a link would let everybody write to the file.
        mode = stat.S_IFREG | (mode or 0o644) & 0o644
    return ZipMember(_safe_path(path), file.size, modified, mode)


def _safe_path(path: bytes) -> bytes:
    """Percent-encode what could lead out of the directory in which an archive is unpacked, or be dropped there.

    Different paths stay different.
    """
    path = _FALSE_ESCAPE.sub(b"%25", path)
    segments = _UNSAFE_BYTE.sub(lambda match: b"%%%02X" % ord(match[0]), path).split(b"/")
    return b"/".join(map(_safe_segment, segments))


def _safe_segment(segment: bytes) -> bytes:
    """Escape an empty segment, ``.`` and ``..``, and any other that could be taken for escaped dots."""
    if _is_only_dots(_ESCAPED_DOT.sub(b".", segment)):
        return segment.replace(b"%", b"%25").replace(b".", b"%2E")
    return segment or b"%2F"
