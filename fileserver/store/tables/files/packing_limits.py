"""How many files a server leaves unpacked. The limits differ between servers, so no result may depend on them."""

from __future__ import annotations

from typing import Final

import attrs

_UNPACKED_FILE_BYTES: Final = 1000
"""Roughly what an unpacked file takes."""


@attrs.frozen(kw_only=True)
class PackingLimits:
    """None of these is configurable. The simulator makes all of them tiny."""

    unpacked_min: int = 20_000
    """A store with no more files than this packs none."""
    unpacked_max: int = 100_000
    """The budget for files that are being changed. Half as many are cached for reads."""
    page_files: int = 64

    @classmethod
    def within(cls, memory_bytes: int) -> PackingLimits:
        """Return the limits under which the files that are being changed take about this much memory."""
        return cls(unpacked_max=max(memory_bytes // _UNPACKED_FILE_BYTES, cls().unpacked_min))
