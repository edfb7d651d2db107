"""Replace the operator's token at startup. Clients import only the reader, since Windows lacks what writing needs."""

from __future__ import annotations

import logging
import secrets
from pathlib import Path
from typing import Final

from fileserver.server.directory import state_files
from fileserver.server.directory.operator_token import TOKEN_NAME, read_operator_token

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
