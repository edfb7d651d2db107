"""Replace the operator's token at startup. Clients import only the reader, since Windows lacks what writing needs."""

from __future__ import annotations

import logging
import secrets
from pathlib import Path
from typing import Final

from fileserver.server.directory import state_files
from fileserver.server.directory.operator_token import TOKEN_NAME, read_operator_token

_TOKEN_LENGTH: Final = 32
_PREFIX: Final = "oper_"
"""Releases before 0.13.0 write tokens without it. Each start replaces the token, so this shows which kind ran last."""

_log: Final = logging.getLogger(__name__)


def was_run_by_earlier_release(directory: Path) -> bool:
    """Return whether the last server in a directory was of a release before 0.13.0, however it ended."""
    token = read_operator_token(directory) or ""
    return len(token) == _TOKEN_LENGTH and not token.startswith(_PREFIX)


def write_operator_token(directory: Path) -> bytes:
    """Write a new token to a file that only the server's user can read. Return the file's token; empty without one."""
    try:
        new_token = (_PREFIX + secrets.token_urlsafe(_TOKEN_LENGTH))[:_TOKEN_LENGTH]
        state_files.write_verbatim(directory / TOKEN_NAME, f"{new_token}\n", mode=0o600)
    except OSError as error:  # On a full disk, the operator needs the earlier token to delete files.
        _log.warning("can't replace the operator's token", extra={"why": str(error)})
    token = read_operator_token(directory) or ""
    return token.encode() if len(token) == _TOKEN_LENGTH else b""  # A truncated token would be easy to guess.
