"""Checks tokens and keys that somebody has chosen.

Backups have the tokens' hashes, which are fast to compute, and every signed URL lets its holder try keys. So a secret
must be too random to guess. No test can prove that, but this one finds passwords and placeholders.
"""

from __future__ import annotations

import re
from typing import Final

from fileserver.client.errors import BadRequestError
from fileserver.model.access.users import KEY_BYTES_MAX

LENGTH_MIN: Final = 20
_DISTINCT_MIN: Final = 6
_SURPRISES_MIN: Final = 14
_ADVICE: Final = "make a random one, for example with openssl rand -hex 20"


def check_secret(secret: str, *, is_key: bool) -> str:
    """Return the secret, or raise BadRequestError. The message never quotes it."""
    if not re.fullmatch("[!-~]*", secret):
        why = "must be one word of printable ASCII characters"
    elif not LENGTH_MIN <= len(secret) <= KEY_BYTES_MAX:
        why = f"has {len(secret)} characters, and needs {LENGTH_MIN} to {KEY_BYTES_MAX}"
    elif len({*secret}) < _DISTINCT_MIN or _surprises(secret) < _SURPRISES_MIN:
        why = "is too easy to guess, because it consists of repetitions or sequences"
    elif not is_key and re.search("[.:]", secret):
        why = "can't contain a dot or a colon, because these separate it from the user in HTTP"
    else:
        return secret
    raise BadRequestError(f"the {'key' if is_key else 'token'} {why}: {_ADVICE}")


def _surprises(secret: str) -> int:
    """Count the characters that continue neither a sequence, as in ``abc`` or ``000``, nor an earlier part."""
    codes = secret.encode()
    return 2 + sum(
        not (first - second == second - third and abs(first - second) <= 1)
        and codes[at : at + 3] not in codes[: at + 2]
        for at, (first, second, third) in enumerate(zip(codes, codes[1:], codes[2:], strict=False))
    )
