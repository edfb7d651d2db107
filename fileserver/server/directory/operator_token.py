"""The token of the operator: anyone who can read the files of a server may do everything.

So a lost token locks nobody out for good, and ``bin/fs`` can add the first users. The token changes with each start.
Scripts read the file, so it has no checksum.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

TOKEN_NAME: Final = "operator-token"


def read_operator_token(directory: Path) -> str | None:
    """Return the token, or None if the caller may not read it."""
    try:
        return (directory / TOKEN_NAME).read_text(encoding="ascii").strip()
    except (OSError, UnicodeDecodeError):
        return None
