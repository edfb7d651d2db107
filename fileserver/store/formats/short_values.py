"""Lets copies share their short content and attribute values again after a restore.

A snapshot numbers only longer content (:mod:`fileserver.store.formats.shared_content`), so these are found by value.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from fileserver.model.content.contents import SHARED_BYTES_MIN

_LENGTH_MIN: Final = 65
"""Shorter values, such as checksums, take much less memory than the rest of a file."""
_VALUES_MAX: Final = 300_000
"""A larger dictionary would pause the server when it grows."""


class ShortValues:
    """The short values that were loaded recently."""

    def __init__(self) -> None:
        self._values: Final[dict[bytes | str, bytes | str]] = {}

    def share(self, values: Sequence[Any]) -> Sequence[Any]:
        """Return equal values, with earlier objects in place of short strings that were seen before."""
        if max(map(len, values)) < _LENGTH_MIN:
            return values
        if len(self._values) >= _VALUES_MAX:
            self._values.clear()
        share = self._values.setdefault
        return [
            share(each, each) if type(each) in (bytes, str) and _LENGTH_MIN <= len(each) < SHARED_BYTES_MIN else each
            for each in values
        ]
