"""Temporary keys, of which nothing is stored. Pure: secrets and time are passed in.

A key's *token* contains its parent's name, its expiry, a random number and its policy. Its access key is a hash of the
token, and its secret an HMAC of the token under the parent's secret. So anybody can read or forge a token, but only the
parent can sign with one, and replacing the parent's key revokes all that were derived from it.
"""

from __future__ import annotations

import hmac
import re
from base64 import b32encode, b64decode, urlsafe_b64encode
from hashlib import sha256
from typing import Final, NamedTuple

from fileserver.gateway.s3.session_policies import POLICY_CHARACTERS_MAX

TOKEN_HEADER: Final = "x-amz-security-token"
DURATION_SECONDS_MAX: Final = 7 * 24 * 3600
_ACCESS_KEY_PREFIX: Final = "ASIA"
"""Amazon's temporary keys begin like this too."""
_TOKEN_PREFIX: Final = "quintet1."
_TOKEN_CHARACTERS_MAX: Final = 6 * POLICY_CHARACTERS_MAX
"""A character takes up to four bytes, and Base64 adds a third."""
_match_content: Final = re.compile(
    r"(?P<parent>[^ \n]+) (?P<expires_at>[0-9]{1,12}) [0-9a-f]+(?:\n(?P<policy>.*))?", re.DOTALL
).fullmatch
looks_temporary: Final = re.compile(f"{_ACCESS_KEY_PREFIX}[A-Z2-7]{{16}}").fullmatch
"""Tests an access key. A user can have such a name too."""


class TemporaryKey(NamedTuple):
    """What a token says. None of it can be trusted before a signature has been checked."""

    token: str
    access_key: str
    parent: str
    expires_at: int
    """In seconds since 1970."""
    policy: str | None
    """None for a key that is as strong as its parent."""

    def secret(self, parent_secret: bytes) -> bytes:
        """Return the secret key."""
        # No signature is made of a text with this beginning, so no presigned URL can reveal such a secret.
        digest = hmac.digest(parent_secret, b"temporary key\n" + self.token.encode(), "sha256")
        return digest.hex()[:40].encode()


def new_key(parent: str, expires_at: int, policy: str | None, nonce: bytes) -> TemporaryKey:
    """Return a key that differs from those with other nonces."""
    content = f"{parent} {expires_at} {nonce.hex()}"
    if policy is not None:
        content += f"\n{policy}"
    token = _TOKEN_PREFIX + urlsafe_b64encode(content.encode()).decode().rstrip("=")
    return TemporaryKey(token, _access_key_of(token), parent, expires_at, policy)


def parse_token(token: str) -> TemporaryKey | None:
    """Return the key of a token; None if that isn't one of ours. Programs send those of other services too."""
    if not token.startswith(_TOKEN_PREFIX) or len(token) > _TOKEN_CHARACTERS_MAX:
        return None
    encoded = token.removeprefix(_TOKEN_PREFIX)
    padding = "=" * (-len(encoded) % 4)
    try:
        content = b64decode(encoded + padding, b"-_", validate=True).decode()
    except ValueError:
        return None
    found = _match_content(content)
    if found is None:
        return None
    return TemporaryKey(token, _access_key_of(token), found["parent"], int(found["expires_at"]), found["policy"])


def _access_key_of(token: str) -> str:
    digest = sha256(token.encode()).digest()
    return _ACCESS_KEY_PREFIX + b32encode(digest[:10]).decode()
