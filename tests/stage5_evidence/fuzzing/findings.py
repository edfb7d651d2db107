"""What a fuzzer finds: an input, and what is wrong when it is read. Findings are saved, and can be run again."""

from __future__ import annotations

import enum
import traceback
from hashlib import blake2b
from pathlib import Path
from types import TracebackType

import attrs


class FindingKind(enum.Enum):
    """What is wrong."""

    EXCEPTION = "exception"
    """An exception that the target doesn't declare, or a broken invariant."""
    SLOW = "slow"
    MEMORY = "memory"


@attrs.frozen(slots=True)
class Finding:
    """An input that isn't read correctly."""

    target: str
    kind: FindingKind
    place: str
    """Distinguishes the findings of a target: the exception, and where it was raised."""
    text: str
    """An explanation for people, of any length."""
    data: bytes = attrs.field(repr=False)

    @property
    def file_name(self) -> str:
        """The name of the file for the input."""
        return f"{self.target}-{self.kind.value}-{blake2b(self.data, digest_size=6).hexdigest()}.bin"

    def save(self, directory: Path) -> Path:
        """Save the input, and the explanation next to it."""
        directory.mkdir(parents=True, exist_ok=True)
        path = directory / self.file_name
        path.write_bytes(self.data)
        path.with_suffix(".txt").write_text(f"{self.place}\n\n{self.text}\n")
        return path


def place_of(error: BaseException) -> str:
    """Return the class of an exception, and the line that raised it."""
    innermost: TracebackType | None = error.__traceback__
    while innermost is not None and innermost.tb_next is not None:
        innermost = innermost.tb_next
    if innermost is None:
        return type(error).__name__
    return f"{type(error).__name__} at {Path(innermost.tb_frame.f_code.co_filename).name}:{innermost.tb_lineno}"


def finding_of_exception(target: str, data: bytes, error: BaseException) -> Finding:
    """Return the finding for an exception."""
    text = "".join(traceback.format_exception(error))
    return Finding(target, FindingKind.EXCEPTION, place_of(error), text, data)
