"""Counts of requests and bytes, in tables of a limited size. The server and its gateway both keep them."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final, Generic, NamedTuple, TypeVar

ROWS_MAX: Final = 1000
BYTES_PER_REQUEST: Final = 16 * 1024
"""Moving this much is about as much work as a small request."""

_KeyT = TypeVar("_KeyT", bound=Hashable)


class Who(NamedTuple):
    """What tells clients apart. The port doesn't, so that a client with many short connections is one client."""

    user: str
    """Empty unless the client has proved to be this user."""
    name: str
    """What a client that hasn't signed in calls itself."""
    address: str
    protocol: str


OTHERS: Final = Who("", "", "(others)", "")
"""Stands for the clients that a table had no room for."""
PROBER: Final = "(probes)"
"""The name of a client of the gateway, while it sends probes or scrapes the metrics."""


def load_of(requests: float, size_bytes: float) -> float:
    """Return the number by which clients are ranked."""
    return requests + size_bytes / BYTES_PER_REQUEST


class Traffic(Generic[_KeyT]):
    """The requests, bytes and refusals of each key. When the table is full, its quieter half becomes one row."""

    def __init__(self, others: _KeyT) -> None:
        """``others`` is the key of that row."""
        self.rows: Final[dict[_KeyT, list[int]]] = {}
        self._others: Final = others

    def add(self, key: _KeyT, requests: int, size_bytes: int = 0, refusals: int = 0) -> None:
        """Add to a row."""
        if (row := self.rows.get(key)) is not None:
            row[0] += requests
            row[1] += size_bytes
            row[2] += refusals
            return
        if len(self.rows) >= ROWS_MAX:
            quiet = sorted(self.rows, key=lambda each: load_of(*self.rows[each][:2]))[: ROWS_MAX // 2]
            removed = [self.rows.pop(each) for each in quiet]
            totals = [sum(column) for column in zip(*removed, strict=True)]
            self.add(self._others, *totals)
            self.add(key, requests, size_bytes, refusals)
        else:
            self.rows[key] = [requests, size_bytes, refusals]
