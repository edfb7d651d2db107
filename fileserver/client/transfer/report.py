"""How a transfer tells its caller what it does."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal, Protocol, TypeAlias

Action: TypeAlias = Literal["put", "get", "delete"]


class Report(Protocol):
    """Receives what a transfer does. Paths are relative."""

    def expect(self, files: int, size_bytes: int) -> None:
        """Note how much there is to compare or transfer."""

    def advance(self, files: int, size_bytes: int) -> None:
        """Note that some of that is done."""

    def changed(self, action: Action, path: bytes, size_bytes: int) -> None:
        """Note a change that was made, or would be in a dry run."""

    def unchanged(self) -> None:
        """Note a file that is the same on both sides."""

    def failed(self, path: bytes, why: str) -> None:
        """Note what can't be transferred or deleted."""

    def warn(self, text: str) -> None:
        """Note something that the user should know, but that isn't a failure."""

    def confirm_loss(self, loss: str, paths: Sequence[str], remedy: str) -> None:
        """Return only if the user accepts the loss of these files of the target, or if this is a dry run.

        ``remedy`` says how to avoid the loss, as an imperative.
        """


class Meter:
    """Reports the progress of one file. What is sent again after a failure counts once."""

    def __init__(self, report: Report, size_bytes: int) -> None:
        self._report: Final = report
        self._size_bytes: Final = size_bytes
        self._position = 0

    def reach(self, position: int) -> None:
        """Note that the file has been transferred up to here."""
        if self._position < position <= self._size_bytes:
            self._report.advance(0, position - self._position)
            self._position = position

    def finish(self) -> None:
        """Note that nothing is left to do."""
        self._report.advance(1, self._size_bytes - self._position)


def reason_for(error: Exception) -> str:
    """Return the text of an error without a file name."""
    return str(getattr(error, "strerror", None) or error)
