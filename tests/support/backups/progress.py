"""A stand-in for the progress display of backups and copies."""

from __future__ import annotations


class Count:
    """Counts files."""

    files = size_bytes = 0

    def start(self, files: int) -> None:
        self.files = self.size_bytes = 0

    def add(self, size_bytes: int) -> None:
        self.files += 1
        self.size_bytes += size_bytes
