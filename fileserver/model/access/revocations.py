"""The record of revoked tokens and keys, which keeps a provisioning tool from reinstating a stolen one."""

from __future__ import annotations

import re
from typing import Annotated, Final, NamedTuple

from fileserver.model.access.token_hashes import hash_token, matches_hash
from fileserver.model.access.users import User
from fileserver.model.files import Name
from fileserver.model.schema import Since
from fileserver.model.versions import REVOCATIONS_RECORDED_SINCE

HASHES_MAX: Final = 16
"""The number of revoked secrets that are remembered for each name."""
NAMES_MAX: Final = 5000
is_salted_hash: Final = re.compile(rb"[!-~]{1,64} [0-9a-f]{64}").fullmatch
_KEY_SALT: Final = b"key"


class RevokedSecrets(NamedTuple):
    """The secrets that a user has lost. The record outlives the user."""

    name: Annotated[Name, Since(REVOCATIONS_RECORDED_SINCE)] = b""
    hashes: Annotated[tuple[bytes, ...], Since(REVOCATIONS_RECORDED_SINCE)] = ()
    """The salt and hash of each secret, oldest first."""

    def include(self, secret: bytes) -> bool:
        """Return whether a token or key is among them."""
        return any(matches_hash(each, secret) for each in self.hashes)


def working_hashes(user: User) -> list[bytes]:
    """Return the salt and hash of each of a user's valid tokens and keys."""
    tokens = [*(old.secret for old in user.old_secrets if not old.is_key), user.token]
    keys = [*(old.secret for old in user.old_secrets if old.is_key), user.key]
    hashed_keys = [b"%b %b" % (_KEY_SALT, hash_token(_KEY_SALT, key)) for key in keys if key]
    return [*filter(is_salted_hash, tokens), *hashed_keys]
