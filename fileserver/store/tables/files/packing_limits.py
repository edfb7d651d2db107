"""How many files a server leaves unpacked. The limits differ between servers, so no result may depend on them."""

from __future__ import annotations

from typing import Final

import attrs

_MEMORY_BYTES_PER_FILE: Final = 8000
"""An unpacked file takes about 1,000 bytes, so these files get about an eighth of the memory."""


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
        """Return the limits for a server that may use this much memory."""
        return cls(unpacked_max=max(memory_bytes // _MEMORY_BYTES_PER_FILE, cls().unpacked_min))
