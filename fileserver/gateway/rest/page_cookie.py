"""The web page's sign-in, split into a cookie and a share, neither of which is of any use alone.

Browsers send a cookie to every port of its host, so it has the user and the token only in encrypted form. The key is
the *share*: a random value that the page keeps in its storage, which other ports can't read, and adds to its requests.
Scripts can't read the cookie, so not even the page's own can recover the token. Servers store nothing, so a sign-in
works with each of them and after a restart.
"""

from __future__ import annotations

import re
import secrets
from base64 import urlsafe_b64decode, urlsafe_b64encode
from hashlib import sha256, shake_256
from typing import Final

from fileserver.gateway.http.messages import Request

SHARE: Final = "page-share"
"""The header with the share. Downloads, players and frames can't send one, so they end their query with it."""
_SHARE_BYTES: Final = 16
_SHARE_FIELD: Final = re.compile(rb"page-share=([0-9a-f]{32})")
_UNENCRYPTED: Final = "quintet-user"
"""The cookie of 0.12.0 and earlier, which contains the token."""
# Without a Path, the cookie is for the folder of /session. Other applications behind the same proxy don't get it.
_ATTRIBUTES: Final = "HttpOnly; SameSite=strict"


def issue(credentials: bytes, *, is_secure: bool) -> dict[str, str]:
    """Return the response headers that give a browser a new cookie and its share."""
    share = secrets.token_hex(_SHARE_BYTES)
    value = urlsafe_b64encode(_masked(credentials, share)).decode()
    cookie = f"{_name_for(share)}={value}; {_ATTRIBUTES}"
    return {"Set-Cookie": f"{cookie}; Secure" if is_secure else cookie, SHARE: share}


def credentials_in(request: Request) -> bytes | None:
    """Return what `issue` was given, if the request has both parts. Raise ValueError if the cookie is malformed."""
    share = request.headers.get(SHARE)
    if share is None:
        return None
    value = _cookies(request).get(_name_for(share))
    return None if value is None else _masked(urlsafe_b64decode(value), share)


def deletion(request: Request) -> dict[str, str]:
    """Return the response header that deletes the cookie of a request's share, if it has one."""
    share = request.headers.get(SHARE)
    return {} if share is None else _deletion_of(_name_for(share))


def deletion_of_unencrypted(request: Request) -> dict[str, str]:
    """Return the response header that deletes the cookie of earlier releases, if the request has it."""
    is_in_cookies_folder = request.raw_path.count(b"/") == 1
    return _deletion_of(_UNENCRYPTED) if is_in_cookies_folder and _UNENCRYPTED in _cookies(request) else {}


def move_share_to_headers(request: Request) -> None:
    """Take the share out of the query, before anything parses or repeats that."""
    rest, _, last = request.raw_query.rpartition(b"&")
    if request.method in ("GET", "HEAD") and (match := _SHARE_FIELD.fullmatch(last)):
        request.raw_query = rest
        request.headers[SHARE] = match[1].decode()


def _cookies(request: Request) -> dict[str, str]:
    fields = (each.strip().partition("=") for each in request.headers.get("cookie", "").split(";"))
    return {name: value for name, _, value in fields}


def _deletion_of(name: str) -> dict[str, str]:
    return {"Set-Cookie": f'{name}=""; Max-Age=0; {_ATTRIBUTES}'}


def _name_for(share: str) -> str:
    """Return the cookie's name. The ports of a host have the same cookies, but each has its own storage and share."""
    return f"quintet-{sha256(share.encode('latin-1')).hexdigest()[:12]}"


def _masked(data: bytes, share: str) -> bytes:
    """Encrypt or decrypt. This is a stream cipher, so a share must never be used for a second cookie."""
    pad = shake_256(share.encode("latin-1")).digest(len(data))
    return bytes(byte ^ mask for byte, mask in zip(data, pad, strict=True))
