"""Hashes tokens, and checks them against their hashes.

Tokens are random and long, so a single round of a fast hash is enough to protect them.
"""

from __future__ import annotations

import hmac
from hashlib import sha256

from fileserver.model.access.users import User


def credential_of(user: User, token: bytes) -> int:
    """Return the credential of a token that works, or else 0. This takes the same time for any wrong token."""
    if matches_hash(user.token, token):
        return user.credential
    return next((it.credential for it in user.old_secrets if not it.is_key and matches_hash(it.secret, token)), 0)


def matches_hash(stored: bytes, token: bytes) -> bool:
    """Return whether a salt and hash belong to this token."""
    salt, _, hashed = stored.partition(b" ")
    return hmac.compare_digest(hash_token(salt, token), hashed) and bool(hashed)


def hash_token(salt: bytes, token: bytes) -> bytes:
    """Return the hexadecimal hash that is stored instead of a token."""
    return sha256(salt + b" " + token).hexdigest().encode()
