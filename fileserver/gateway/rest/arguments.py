"""What requests say in their path, query and headers."""

from __future__ import annotations

import time
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl, unquote, unquote_to_bytes

import attrs

from fileserver.gateway.http.messages import Request
from fileserver.host.http.errors import Problem
from fileserver.model.access.users import USER_BYTES_MAX, Author
from fileserver.model.commands import KEEP_EXPTIME
from fileserver.model.files import MAX_EXPTIME_SECONDS, PATH_BYTES_MAX, Exptime, Name, describe_timestamp, is_timestamp
from fileserver.model.names import is_too_long, name_of, path_of, stem_of, stored_name
from fileserver.model.s3.links import Endpoint

_DIGITS_MAX: Final = 18
_FILES: Final = b"/files/"
_COMPARED_BYTES_MAX: Final = PATH_BYTES_MAX + 4
"""Longer than any path, even without an incomplete character at its end."""
_NEVER_EMPTY: Final = frozenset(("expires_in", "version", "days", "versions", "incr", "keep_old_seconds"))
"""An empty value usually stems from an unset variable. The default would silently do something else."""
_ON: Final = (b"", b"true", b"1", b"yes", b"on")
_OFF: Final = (b"false", b"0", b"no", b"off")
FOLDER_WITH_CONTENT: Final = "a path that ends in a slash is a folder, which has no content; add the file's name"


def path_of_url(request: Request) -> str:
    """Return the decoded path of a request, for finding its route."""
    return unquote(request.raw_path.decode("latin-1"))


def own_host(request: Request) -> str:
    """Return the name or address by which the client reaches this machine."""
    try:
        return Endpoint.parse(f"http://{request.headers.get('host', '')}").address.host
    except ValueError:
        return "localhost"


def parameters(request: Request, *known: str) -> Mapping[str, bytes]:
    """Return the parameters of the query, percent-decoded.

    Raises Problem for any other than ``known``: a misspelt one would otherwise be ignored without a word.
    """
    return _parse_query(request.raw_query, known) if request.raw_query else {}


def has_parameter(request: Request, name: str) -> bool:
    """Return whether the query names a parameter, with or without a value."""
    return any(field.partition(b"=")[0] == name.encode() for field in request.raw_query.split(b"&"))


def _parse_query(query: bytes, known: tuple[str, ...]) -> Mapping[str, bytes]:
    fields = parse_qsl(query.decode("latin-1"), keep_blank_values=True, encoding="latin-1")  # so that no byte is lost
    found: dict[str, bytes] = {}
    for name, value in fields:
        if name not in known:
            these = ", ".join(known) or "none"
            raise Problem(HTTPStatus.BAD_REQUEST, f"unknown parameter {name!r}; the parameters here are: {these}")
        if name in found:
            raise Problem(HTTPStatus.BAD_REQUEST, f"the parameter {name} is there twice")
        if not value and name in _NEVER_EMPTY:
            is_bare_increment = name == "incr" and b"incr" in query.split(b"&")
            if not is_bare_increment:
                raise Problem(HTTPStatus.BAD_REQUEST, f"the parameter {name} is empty; give it a value")
        found[name] = value.encode("latin-1")
    return found


def number(given: Mapping[str, bytes], name: str) -> int | None:
    """Return a parameter that is a whole number, or None if it is missing or empty. Raises Problem."""
    return _whole(name, given[name]) if given.get(name) else None


def header_number(request: Request, name: str) -> int | None:
    """Return a header that is a whole number, or None if it is missing. Raises Problem."""
    text = request.headers.get(name.lower())
    return None if text is None else _whole(name, text.encode())


def _whole(name: str, text: bytes) -> int:
    if not (text.isdigit() and len(text) <= _DIGITS_MAX):
        raise Problem(HTTPStatus.BAD_REQUEST, f"{name} is not a whole number: {text.decode('utf-8', 'replace')!r}")
    return int(text)


def checked_name(path: bytes) -> Name:
    """Return the name of the file with this path. Raises Problem."""
    if not path:
        raise Problem(HTTPStatus.BAD_REQUEST, "the path of the file is missing")
    if len(path) <= PATH_BYTES_MAX:
        name = name_of(path)
        if not is_too_long(name):
            return name
    raise Problem(HTTPStatus.BAD_REQUEST, f"the path is longer than {PATH_BYTES_MAX} bytes, which is the limit")


def compared_path(name: Name) -> bytes:
    """Return the path of a name that others are compared with, cut off where no path is long enough to differ."""
    return path_of(name)[:_COMPARED_BYTES_MAX].decode("utf-8", "ignore").encode()


@attrs.frozen(slots=True)
class Prefix:
    """A prefix of paths. Servers select by prefixes of names, which differ where this ends in part of an escape."""

    path: bytes
    stem: Name
    """The prefix of names to ask a server for. Unless `is_exact`, it also selects other files."""

    @classmethod
    def parse(cls, given: Mapping[str, bytes]) -> Prefix:
        """Return the parameter ``prefix``, which is empty if it is missing."""
        path = compared_path(name_of(given.get("prefix", b"")[:_COMPARED_BYTES_MAX]))
        return cls(path, name_of(stem_of(path)))

    @property
    def is_exact(self) -> bool:
        """Whether `stem` selects only the files with this prefix."""
        return stem_of(self.path) == self.path

    def selects(self, name: Name) -> bool:
        """Return whether the path of a file begins with this prefix."""
        return path_of(name).startswith(self.path)


def file_and_parameters(request: Request, *known: str, route: bytes = _FILES) -> tuple[Name, Mapping[str, bytes]]:
    """Return the name of the file in ``/files/<path>`` or ``/files/?name=<path>``, and the parameters. Raises Problem.

    The second form is for paths such as ``..`` and ``a//b``, which browsers and proxies would change in the first.
    """
    path = unquote_to_bytes(request.raw_path).removeprefix(route)
    if path:
        given = parameters(request, *known)
    else:
        given = parameters(request, *known, "name")
        path = given.get("name", b"")
    return checked_name(path), given


def destination(request: Request) -> bytes:
    """Return the path of the file in ``Destination``, a URL in one of the forms of `file_and_parameters`.

    Whatever precedes ``/files/`` is the host, which the guard has checked, or the place of the cluster behind a proxy.

    Raises:
        Problem: it is missing or isn't the URL of a file.
    """
    header = request.headers.get("destination", "")
    url, _, query = header.encode("latin-1").partition(b"?")
    if not url.startswith(b"/"):
        url = b"/" + url.partition(b"://")[2].partition(b"/")[2]
    _, files, path = url.partition(_FILES)
    if not files or "#" in header or (path and query) or "destination" in request.repeated:
        why = f"Destination must be a percent-encoded URL such as /files/new%20name; it is {header!r}"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    if path:
        return unquote_to_bytes(path)
    return _parse_query(query, ("name",)).get("name", b"")


def flag(given: Mapping[str, bytes], name: str) -> bool:
    """Return a parameter that is true or false, and false by default. Raises Problem."""
    if given.get(name) not in (None, b"true", b"false"):
        raise Problem(HTTPStatus.BAD_REQUEST, f"{name} must be true or false")
    return given.get(name) == b"true"


def switch(given: Mapping[str, bytes], name: str) -> bool:
    """Return a parameter that is true without a value, and false if it is missing. Raises Problem."""
    text = given.get(name, b"false").lower()
    if text not in _ON + _OFF:
        raise Problem(HTTPStatus.BAD_REQUEST, f"{name} must be true or false; it is {text.decode(errors='replace')!r}")
    return text in _ON


def stated_size(headers: Mapping[str, str]) -> int:
    """Return ``Content-Length``; 0 if there is none."""
    return int(headers.get("content-length", "").lstrip("0") or 0)


async def has_content(request: Request) -> bool:
    """Return whether the body isn't empty. If so, its beginning may have been consumed, so refuse the request."""
    if "transfer-encoding" in request.headers:
        return bool(await request.receive())
    return stated_size(request.headers) > 0


async def refuse_body(request: Request, why: str) -> None:
    """Raise Problem if a request has content, which would be ignored."""
    if await has_content(request):
        raise Problem(HTTPStatus.BAD_REQUEST, why)


def may_overwrite(request: Request) -> bool:
    """Return what ``Overwrite`` says (RFC 4918, section 10.6). Raises Problem."""
    header = request.headers.get("overwrite", "T")
    if header.upper() not in ("T", "F"):
        raise Problem(HTTPStatus.BAD_REQUEST, f"Overwrite must be T or F; it is {header!r}")
    return header.upper() == "T"


def exptime(request: Request, given: Mapping[str, bytes]) -> Exptime | None:
    """Return ``Expires-In`` or ``expires_in``: seconds, 0 for never, `KEEP_EXPTIME`, or None. Raises Problem."""
    in_query = None
    if given.get("expires_in"):
        in_query = _parse_exptime("expires_in", given["expires_in"])
    if "expires-in" not in request.headers:
        return in_query
    in_header = _parse_exptime("Expires-In", request.headers["expires-in"].encode())
    if in_query not in (None, in_header):
        raise Problem(HTTPStatus.BAD_REQUEST, "Expires-In and expires_in differ; send only one of them")
    return in_header


def _parse_exptime(name: str, text: bytes) -> Exptime:
    if text.lower() == b"keep":
        return KEEP_EXPTIME
    seconds = _whole(name, text)
    refuse_timestamp(seconds)
    if seconds > MAX_EXPTIME_SECONDS:
        raise Problem(HTTPStatus.BAD_REQUEST, f"the expiry is more than {MAX_EXPTIME_SECONDS} seconds from now")
    return seconds


def refuse_timestamp(seconds: int) -> None:
    """Raise Problem if an expiry is a Unix time."""
    if is_timestamp(seconds, time.time):
        raise Problem(HTTPStatus.BAD_REQUEST, describe_timestamp(seconds))


def expires_in(request: Request, given: Mapping[str, bytes]) -> int | None:
    """Return the `exptime` of a request for which ``keep`` has no meaning. Raises Problem."""
    seconds = exptime(request, given)
    if seconds == KEEP_EXPTIME:
        raise Problem(HTTPStatus.BAD_REQUEST, "the expiry keep applies only to writes; send a number of seconds")
    return seconds


def author(request: Request) -> Author:
    """Return the author of a change: the percent-decoded header ``Client-Name``, or the client's address."""
    header = request.headers.get("client-name")
    if header is None:
        return Author(stored_name(request.address.encode()) or b"-")
    name = stored_name(unquote_to_bytes(header.encode("latin-1")))
    if not 1 <= len(name) <= USER_BYTES_MAX:
        why = f"Client-Name must have 1 to {USER_BYTES_MAX} bytes; it has {len(name)}"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return Author(name)
