"""Checks the files that a command will write its results to."""

from __future__ import annotations

from pathlib import Path

from fileserver.cli.common import fail


def check_writable(*files: Path | None) -> None:
    """End the program if one of the files can't be written, before it does any work."""
    for file in files:
        if file is not None:
            try:
                with file.open("a", encoding="utf-8"):
                    pass
            except OSError as error:
                fail(f"{file}: {error.strerror}")
