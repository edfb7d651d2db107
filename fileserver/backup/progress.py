"""What is shown while many files are saved, restored or copied."""

from __future__ import annotations

from typing import Protocol


class Progress(Protocol):
    """Receives the progress of a backup, restore or copy."""

    def start(self, files: int) -> None:
        """Expect this many files. Called again if the work begins again."""

    def add(self, size_bytes: int) -> None:
        """Count a file that is done."""
