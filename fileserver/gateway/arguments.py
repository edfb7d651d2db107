"""What requests say in their path, query and headers."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl, unquote_to_bytes

from starlette.requests import Request

from fileserver.gateway.problems import Problem
from fileserver.model.files import MAX_EXPTIME_SECONDS, NAME_BYTES_MAX
from fileserver.model.names import stored_name
from fileserver.model.users import USER_BYTES_MAX

_DIGITS_MAX: Final = 18


def parameters(request: Request, *known: str) -> Mapping[str, bytes]:
    """Return the parameters of the query, percent-decoded.

    Raises Problem for any other than ``known``: a misspelt one would otherwise be ignored without a word.
    """
    query: bytes = request.scope["query_string"]
    fields = parse_qsl(query.decode("latin-1"), keep_blank_values=True, encoding="latin-1")  # so that no byte is lost
    found: dict[str, bytes] = {}
    for name, value in fields:
        if name not in known:
            these = ", ".join(known) or "none"
            raise Problem(HTTPStatus.BAD_REQUEST, f"unknown parameter {name!r}; the parameters here are: {these}")
        if name in found:
            raise Problem(HTTPStatus.BAD_REQUEST, f"the parameter {name} is there twice")
        found[name] = value.encode("latin-1")
    return found


def number(given: Mapping[str, bytes], name: str) -> int | None:
    """Return a parameter that is a whole number, or None if it is missing or empty. Raises Problem."""
    return _whole(name, given[name]) if given.get(name) else None


def header_number(request: Request, name: str) -> int | None:
    """Return a header that is a whole number, or None if it is missing. Raises Problem."""
    text = request.headers.get(name)
    return None if text is None else _whole(name, text.encode())


def _whole(name: str, text: bytes) -> int:
    if not (text.isdigit() and len(text) <= _DIGITS_MAX):
        raise Problem(HTTPStatus.BAD_REQUEST, f"{name} is not a whole number: {text.decode('utf-8', 'replace')!r}")
    return int(text)


def checked_name(name: bytes) -> bytes:
    """Return the name of a file as the line protocol has it. Raises Problem."""
    stored = stored_name(name) if len(name) <= NAME_BYTES_MAX else name
    if not stored:
        raise Problem(HTTPStatus.BAD_REQUEST, "the name of the file is missing")
    if len(stored) > NAME_BYTES_MAX:
        raise Problem(HTTPStatus.BAD_REQUEST, f"the name has {len(stored)} bytes; {NAME_BYTES_MAX} are allowed")
    return stored


def name_filter(given: Mapping[str, bytes], key: str) -> bytes:
    """Return a parameter that names are compared with, such as a prefix. What no name is long enough for is cut off."""
    return stored_name(given.get(key, b"")[: NAME_BYTES_MAX + 1])


def file_and_parameters(request: Request, *known: str) -> tuple[bytes, Mapping[str, bytes]]:
    """Return the name of the file in ``/files/<name>`` or ``/files/?name=``, and the parameters. Raises Problem.

    The second form is for names such as ``..`` and ``a//b``, which browsers and proxies change in a path.
    """
    path = unquote_to_bytes(request.scope["raw_path"])  # The decoded path has lost bytes that aren't UTF-8.
    name = path.removeprefix(b"/files/")
    given = parameters(request, *known) if name else parameters(request, *known, "name")
    return checked_name(name or given.get("name", b"")), given


def expires_in(request: Request, given: Mapping[str, bytes]) -> int | None:
    """Return the seconds in ``Expires-In`` or ``expires_in``; 0 means never, and None that neither is given."""
    in_header, in_query = header_number(request, "Expires-In"), number(given, "expires_in")
    if max(in_header or 0, in_query or 0) > MAX_EXPTIME_SECONDS:
        raise Problem(HTTPStatus.BAD_REQUEST, f"the expiry is more than {MAX_EXPTIME_SECONDS} seconds from now")
    return in_query if in_header is None else in_header


def author(request: Request) -> bytes:
    """Return who makes a change: the percent-decoded header ``Client-Name``, or the client's address."""
    header = request.headers.get("client-name")
    if header is None:
        return b"-" if request.client is None else stored_name(request.client.host.encode())
    name = stored_name(unquote_to_bytes(header.encode("latin-1")))
    if not 1 <= len(name) <= USER_BYTES_MAX:
        why = f"Client-Name must have 1 to {USER_BYTES_MAX} bytes; it has {len(name)}"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return name
