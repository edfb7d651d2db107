"""The token of the operator: anyone who can read the files of a server may do everything.

So nobody is locked out for good who has lost a token, and ``bin/fs`` can add the first users. The token changes with
each start.
"""

from __future__ import annotations

import logging
import os
import secrets
from pathlib import Path
from typing import Final

TOKEN_NAME: Final = "operator-token"

_log: Final = logging.getLogger(__name__)


def write_operator_token(directory: Path) -> bytes:
    """Make a new token, and write it to a file that only the server's own user can read. Empty if that fails."""
    token = secrets.token_urlsafe(24)
    path, temporary = directory / TOKEN_NAME, directory / f"{TOKEN_NAME}.tmp"
    try:
        temporary.unlink(missing_ok=True)
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(f"{token}\n")
        temporary.replace(path)
    except OSError as error:  # The disk may be full. Everything else works without it.
        _log.warning("the operator can't sign in at this server", extra={"why": str(error)})
        return b""
    return token.encode()


def read_operator_token(directory: Path) -> str | None:
    """Return the token, or None if the caller may not read it."""
    try:
        return (directory / TOKEN_NAME).read_text(encoding="ascii").strip()
    except (OSError, UnicodeDecodeError):
        return None
