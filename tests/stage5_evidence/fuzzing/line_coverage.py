"""Finds the lines of some modules that a call reaches for the first time.

``sys.settrace`` makes calls several times slower. So the loop traces only some of the inputs, and functions whose lines
were all reached are no longer traced.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from types import CodeType, FrameType, ModuleType
from typing import Any, TypeAlias

_Trace: TypeAlias = Callable[[FrameType, str, Any], Any]
_NOTHING: frozenset[int] = frozenset()


class LineCoverage:
    """The lines reached so far within :meth:`watching`."""

    def __init__(self, modules: Iterable[ModuleType]) -> None:
        self._files = {module.__file__ for module in modules}
        self._unseen: dict[int, set[int] | frozenset[int]] = {}
        """The lines of a code object, by its id, that have not been reached."""
        self._codes: list[CodeType] = []
        """Kept alive, so that no id is used again."""
        self.reached_count = 0

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Count lines in a ``with`` block. Other tracing, as of a coverage tool, resumes afterwards."""
        before = sys.gettrace()
        sys.settrace(self._enter)
        try:
            yield
        finally:
            sys.settrace(before)

    def _enter(self, frame: FrameType, _event: str, _argument: Any) -> _Trace | None:
        code = frame.f_code
        unseen = self._unseen.get(id(code))
        if unseen is None:
            unseen = set(_lines_of(code)) if code.co_filename in self._files else _NOTHING
            self._unseen[id(code)] = unseen
            self._codes.append(code)
        return self._step if unseen else None

    def _step(self, frame: FrameType, event: str, _argument: Any) -> _Trace:
        if event == "line":
            unseen = self._unseen[id(frame.f_code)]
            line = frame.f_lineno
            if line in unseen and isinstance(unseen, set):
                unseen.remove(line)
                self.reached_count += 1
        return self._step


def _lines_of(code: CodeType) -> Iterator[int]:
    """Return the lines of a function's body that tracing can report."""
    for _, _, line in code.co_lines():
        if line is not None and line != code.co_firstlineno:
            yield line
