"""Rates and percentiles, computed from every latency. Pure."""

from __future__ import annotations

from array import array
from collections.abc import Mapping, Sequence
from typing import Any

import attrs

PERCENTILES = (50.0, 90.0, 99.0, 99.9)


@attrs.frozen(slots=True)
class Figures:
    """The throughput and latencies of one kind of operation."""

    operations: int
    per_second: float
    percentiles_us: Mapping[float, int]
    """By percent; all 0 if there were no operations."""
    max_us: int

    def to_json(self) -> dict[str, Any]:
        """Return a JSON object whose keys name the units."""
        percentiles = {f"p{percent:g}_us": value for percent, value in self.percentiles_us.items()}
        return {
            "operations": self.operations,
            "per_second": round(self.per_second, 1),
            **percentiles,
            "max_us": self.max_us,
        }


def figures_of(latencies_us: array[int], seconds: float) -> Figures:
    """Return the figures of operations with these latencies."""
    ordered = sorted(latencies_us)
    return Figures(
        operations=len(ordered),
        per_second=len(ordered) / seconds if seconds > 0 else 0.0,
        percentiles_us={percent: nearest_rank(ordered, percent) for percent in PERCENTILES},
        max_us=ordered[-1] if ordered else 0,
    )


def nearest_rank(ordered: Sequence[int], percent: float) -> int:
    """Return the smallest value that at least ``percent`` of the values don't exceed; 0 if there are no values."""
    if not ordered:
        return 0
    # Integers, because 99.9 / 100 * 1000 is slightly more than 999 in floating point.
    rank = -(-len(ordered) * round(percent * 1000) // 100_000)
    return ordered[max(rank, 1) - 1]
