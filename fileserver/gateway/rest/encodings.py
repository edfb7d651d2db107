"""``Content-Encoding``. As in S3, it is an attribute of the file, and the server never decodes anything."""

from __future__ import annotations

import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import has_content
from fileserver.gateway.rest.bodies import Body
from fileserver.host.http.errors import Problem
from fileserver.model.files import Attributes

NAME: Final = "content-encoding"
"""Of both the header and the attribute."""
CODINGS_PATTERN: Final = "[-A-Za-z0-9_.+, ]{0,255}"
_is_well_formed: Final = re.compile(CODINGS_PATTERN).fullmatch
_UNENCODED: Final = frozenset(("", "identity", "none", "binary", "utf-8", "utf8", "us-ascii", "iso-8859-1"))
"""Many programs put their charset into this header, though their body is plain."""
_MAGIC_NUMBERS: Final = {"gzip": b"\x1f\x8b", "zstd": b"\x28\xb5\x2f\xfd"}
"""Of the encodings whose streams can be concatenated."""
_STORED_BYTES: Final = "application/x-quintet-stored"
"""The web page's ``Accept``. The page reads ranges, which a browser would fail to decode."""


def _is_encoded(headers: Mapping[str, str]) -> bool:
    return NAME in headers and headers[NAME].lower() not in _UNENCODED


def attributes_for(headers: Mapping[str, str]) -> Attributes:
    """Return the attribute that a PUT stores, if any. Raises Problem."""
    if not _is_encoded(headers):
        return ()
    codings = headers[NAME]
    if not _is_well_formed(codings) or "aws-chunked" in codings:
        why = f"Content-Encoding must name a compression such as gzip; it is {codings[:50]!r}"
        raise Problem(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, why)
    return ((NAME, codings),)


def add_header(headers: dict[str, str], attributes: Attributes) -> None:
    """Add a file's encoding to the headers of a response. Other protocols can store any text in the attribute."""
    codings = dict(attributes).get(NAME)
    if codings and _is_well_formed(codings):
        headers["Content-Encoding"] = codings


def hide_from_page(request: Request, response: Response, *, is_download: bool) -> None:
    """Remove the encoding from a response to the web page, and keep caches from serving that to others.

    A download is a link, which can't set ``Accept``. The browser would decode it, and drop all but one gzip stream.
    """
    if is_download or request.headers.get("accept") == _STORED_BYTES:
        del response.headers["Content-Encoding"]
        response.headers["Cache-Control"] = "no-store"


async def refuse_encoded_body(request: Request) -> None:
    """Raise Problem if the body is encoded."""
    if _is_encoded(request.headers) and await has_content(request):
        why = "only the PUT of a file can have a Content-Encoding; send this body uncompressed, without that header"
        raise Problem(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, why, {"Accept-Encoding": "identity"})


async def checked_append(body: Body, attributes: Attributes) -> Body:
    """Return the body to append to a file. Raises Problem if readers couldn't decode the result."""
    stored = dict(attributes)
    if not _is_encoded(stored) or body == Body():
        return body
    if magic_number := _MAGIC_NUMBERS.get(stored[NAME].lower()):
        body = await body.peek(len(magic_number))
        if body.content.startswith(magic_number):
            return body
    why = f"this append would corrupt the file, whose Content-Encoding is {stored[NAME]:.50}; PUT it uncompressed first"
    raise Problem(HTTPStatus.CONFLICT, why)
