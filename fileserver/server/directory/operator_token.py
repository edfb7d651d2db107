"""The token of the operator: anyone who can read the files of a server may do everything.

So a lost token locks nobody out for good, and ``bin/fs`` can add the first users. The token changes with each start.
Scripts read the file, so it has no checksum.
"""

from __future__ import annotations

import logging
import secrets
from pathlib import Path
from typing import Final

from fileserver.server.directory import state_files

TOKEN_NAME: Final = "operator-token"
_RANDOM_BYTES: Final = 24
_TOKEN_LENGTH: Final = _RANDOM_BYTES * 4 // 3

_log: Final = logging.getLogger(__name__)


def write_operator_token(directory: Path) -> bytes:
    """Write a new token to a file that only the server's user can read. Return the file's token; empty without one."""
    try:
        state_files.write_verbatim(directory / TOKEN_NAME, f"{secrets.token_urlsafe(_RANDOM_BYTES)}\n", mode=0o600)
    except OSError as error:  # On a full disk, the operator needs the earlier token to delete files.
        _log.warning("can't replace the operator's token", extra={"why": str(error)})
    token = read_operator_token(directory) or ""
    return token.encode() if len(token) == _TOKEN_LENGTH else b""  # A truncated token would be easy to guess.


def read_operator_token(directory: Path) -> str | None:
    """Return the token, or None if the caller may not read it."""
    try:
        return (directory / TOKEN_NAME).read_text(encoding="ascii").strip()
    except (OSError, UnicodeDecodeError):
        return None
