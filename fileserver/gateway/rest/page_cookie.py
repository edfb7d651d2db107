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
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from fileserver.gateway.http.messages import Request

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

SHARE: Final = "page-share"
"""The header with the share. Downloads, players and frames can't send one, so they end their query with it."""
_SHARE_BYTES: Final = 16
_SHARE_FIELD: Final = re.compile(rb"page-share=([0-9a-f]{32})")
_NONCE: Final = bytes(12)
"""A constant is safe, because each share encrypts only one cookie."""
# Without a Path, the cookie is for the folder of /session. Other applications behind the same proxy don't get it.
_ATTRIBUTES: Final = "HttpOnly; SameSite=strict"


def issue(credentials: bytes, *, is_secure: bool) -> dict[str, str]:
    """Return the response headers that give a browser a new cookie and its share."""
    share = secrets.token_hex(_SHARE_BYTES)
    value = urlsafe_b64encode(_encrypt(credentials, share)).decode()
    cookie = f"{_name_for(share)}={value}; {_ATTRIBUTES}"
    return {"Set-Cookie": f"{cookie}; Secure" if is_secure else cookie, SHARE: share}


def credentials_in(request: Request) -> bytes | None:
    """Return what `issue` was given, if the request has both parts. Raise ValueError if they don't match."""
    share = request.headers.get(SHARE)
    if share is None:
        return None
    value = _cookies(request).get(_name_for(share))
    return None if value is None else _decrypt(urlsafe_b64decode(value), share)


def deletion(request: Request) -> dict[str, str]:
    """Return the response header that deletes the cookie of a request's share, if it has one."""
    share = request.headers.get(SHARE)
    return {} if share is None else {"Set-Cookie": f'{_name_for(share)}=""; Max-Age=0; {_ATTRIBUTES}'}


def move_share_to_headers(request: Request) -> None:
    """Take the share out of the query, before anything parses or repeats that."""
    rest, _, last = request.raw_query.rpartition(b"&")
    if request.method in ("GET", "HEAD") and (match := _SHARE_FIELD.fullmatch(last)):
        request.raw_query = rest
        request.headers[SHARE] = match[1].decode()


def _cookies(request: Request) -> dict[str, str]:
    fields = (each.strip().partition("=") for each in request.headers.get("cookie", "").split(";"))
    return {name: value for name, _, value in fields}


def _name_for(share: str) -> str:
    """Return the cookie's name. The ports of a host have the same cookies, but each has its own storage and share."""
    return f"quintet-{sha256(share.encode('latin-1')).hexdigest()[:12]}"


def _encrypt(credentials: bytes, share: str) -> bytes:
    return _cipher(share).encrypt(_NONCE, credentials, None)


def _decrypt(value: bytes, share: str) -> bytes:
    """Raise ValueError if the cookie was altered, or belongs to another share."""
    from cryptography.exceptions import InvalidTag  # noqa: PLC0415 - see `_cipher`

    try:
        return _cipher(share).decrypt(_NONCE, value, None)
    except InvalidTag:
        raise ValueError("the cookie doesn't belong to this share") from None


def _cipher(share: str) -> AESGCM:
    # The library takes 7 MiB, and only gateways with signed-in browsers need it.
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM  # noqa: PLC0415

    return AESGCM(bytes.fromhex(share))
