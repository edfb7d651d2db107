"""The arithmetic of Amazon's signature version 4, for making signatures and for checking them.

All texts stand for bytes in Latin-1, as HTTP's headers do.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Iterable
from functools import lru_cache
from hashlib import sha256
from typing import Final
from urllib.parse import quote

ALGORITHM: Final = "AWS4-HMAC-SHA256"
UNSIGNED_PAYLOAD: Final = "UNSIGNED-PAYLOAD"
EXPIRES_SECONDS_MAX: Final = 7 * 24 * 3600
"""How long a presigned URL can last."""
_is_unreserved: Final = re.compile(r"[-A-Za-z0-9._~]*").fullmatch


def canonical_query(parameters: Iterable[tuple[str, str]]) -> str:
    """Return a query in the form that is signed."""
    encoded = sorted((_quote(name), _quote(value)) for name, value in parameters)
    return "&".join([f"{name}={value}" for name, value in encoded])


def string_to_sign(time_and_scope: str, canonical_request: str) -> str:
    """Return the text whose signature is that of a request."""
    return f"{ALGORITHM}\n{time_and_scope}\n{sha256(canonical_request.encode('latin-1')).hexdigest()}"


@lru_cache(maxsize=256)
def signing_key(secret: bytes, scope: str) -> bytes:
    """Return the key for one day and region."""
    key = b"AWS4" + secret
    for part in scope.encode("latin-1").split(b"/"):
        key = hmac.digest(key, part, "sha256")
    return key


def sign(key: bytes, text: str) -> str:
    """Return the signature of a text, given a `signing_key`."""
    return hmac.digest(key, text.encode("latin-1"), "sha256").hex()


def _quote(text: str) -> str:
    return text if _is_unreserved(text) else quote(text, safe="", encoding="latin-1")
