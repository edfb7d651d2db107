"""Replace the operator's token at startup. Clients import only the reader, since Windows lacks what writing needs."""

from __future__ import annotations

import logging
import secrets
from pathlib import Path
from typing import Final

from fileserver.host.process.programs import is_in_image
from fileserver.server.directory import state_files
from fileserver.server.directory.operator_token import TOKEN_NAME, read_operator_token

_TOKEN_LENGTH: Final = 32
_PREFIX_SINCE_0_13: Final = "oper_"
_PREFIX: Final = "oper_14_"
"""Each start replaces the token, so its prefix shows which release ran last. Those before 0.13.0 write none."""

_log: Final = logging.getLogger(__name__)


def was_run_by_earlier_release(directory: Path) -> bool:
    """Return whether the last server in a directory, however it ended, served more clients without users.

    Other machines have been refused since 0.13.0, but the image has trusted its own addresses until 0.14.0.
    """
    prefix = _PREFIX if is_in_image() else _PREFIX_SINCE_0_13
    token = read_operator_token(directory) or ""
    return len(token) == _TOKEN_LENGTH and not token.startswith(prefix)


def write_operator_token(directory: Path) -> bytes:
    """Write a new token to a file that only the server's user can read. Return the file's token; empty without one."""
    try:
        new_token = (_PREFIX + secrets.token_urlsafe(_TOKEN_LENGTH))[:_TOKEN_LENGTH]
        state_files.write_verbatim(directory / TOKEN_NAME, f"{new_token}\n", mode=0o600)
    except OSError as error:  # On a full disk, the operator needs the earlier token to delete files.
        _log.warning("can't replace the operator's token", extra={"why": str(error)})
    token = read_operator_token(directory) or ""
    return token.encode() if len(token) == _TOKEN_LENGTH else b""  # A truncated token would be easy to guess.
