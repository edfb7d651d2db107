"""Records what the servers have acknowledged, and compares that with what they have after a power cut."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from tests.stage5_evidence.power_cuts.connection import Connection, request
from tests.stage5_evidence.power_cuts.failures import Violation

_NAMES_SHOWN: Final = 3


class Change(NamedTuple):
    """Requests that take effect atomically."""

    requests: list[bytes]
    files: dict[str, bytes | None]
    """The resulting content of each file that they change; None if it is deleted."""


def write(name: str, content: bytes) -> Change:
    """Return the change that writes a file."""
    return Change([request(f"write {name}", content)], {name: content})


def differences(found: Mapping[str, bytes], expected: Mapping[str, bytes]) -> list[str]:
    """Return the names of the files that are missing, unexpected or wrong."""
    return sorted(name for name in {*found, *expected} if found.get(name) != expected.get(name))


def summarize(names: list[str]) -> str:
    """Return the number of files and the first few names."""
    return f"{len(names)} files ({', '.join(names[:_NAMES_SHOWN])}{', ...' if len(names) > _NAMES_SHOWN else ''})"


class Ledger:
    """The files that a cluster must have. Threads may share it, as long as each has its own file names."""

    def __init__(self) -> None:
        self.files: Final[dict[str, bytes]] = {}
        self.versions: Final[set[int]] = set()
        """The versions that were acknowledged."""
        self._unanswered: Final[list[Change]] = []

    def commit(self, connection: Connection, *changes: Change) -> int:
        """Pipeline changes of different files, and return the version in the last reply."""
        self._unanswered.extend(changes)
        connection.send(b"".join(each for change in changes for each in change.requests))
        version = 0
        for change in changes:
            for _ in change.requests:
                version = connection.receive_success()
            self._apply(change)
            self._unanswered.remove(change)
            self.versions.add(version)
        return version

    def compare(self, found: Mapping[str, bytes]) -> None:
        """Raise Violation unless these are the acknowledged files, and each unanswered change is whole or absent."""
        for change in self._unanswered:
            if all(found.get(name) == content for name, content in change.files.items()):
                self._apply(change)  # A client has seen it now, so it must survive later cuts.
        self._unanswered.clear()
        if wrong := differences(found, self.files):
            raise Violation(f"{summarize(wrong)} differ from what was acknowledged")

    def _apply(self, change: Change) -> None:
        for name, content in change.files.items():
            if content is None:
                self.files.pop(name, None)
            else:
                self.files[name] = content
