"""Frees large tables in steps. Dropping the last reference to millions of files would stall the server for seconds.

Only objects that nothing else refers to are taken apart. So whoever still uses a part of a table sees no change, and
the tables need no code of their own.
"""

from __future__ import annotations

import gc
import sys
from collections import deque
from collections.abc import Iterator
from typing import Any, Final

_ITEMS_PER_STEP: Final = 500
_RECORDS: Final = (tuple, bytes, int, str)
"""Tables consist mostly of these, which are small enough to be freed whole. A named tuple can hold many rows."""


def free_in_steps(objects: list[Any]) -> Iterator[None]:
    """Empty a list, and free whatever only the list refers to."""
    objects.append(object())
    sole_count = sys.getrefcount(objects[-1])  # What the call itself adds depends on the version of Python.
    items = 0
    while objects:
        if sys.getrefcount(objects[-1]) > sole_count:
            objects.pop()
        else:
            items += _take_apart_last(objects)
        items += 1
        if items >= _ITEMS_PER_STEP:
            items = 0
            yield


def _take_apart_last(objects: list[Any]) -> int:
    """Move some parts of the last object to the list, or replace a small object by its parts. Return how many."""
    last = objects[-1]
    if isinstance(last, dict) and len(last) > _ITEMS_PER_STEP:
        parts = [last.popitem()[1] for _ in range(_ITEMS_PER_STEP)]
    elif isinstance(last, list | set | deque) and len(last) > _ITEMS_PER_STEP:
        parts = [last.pop() for _ in range(_ITEMS_PER_STEP)]
    else:
        parts = gc.get_referents(objects.pop())
    objects += [part for part in parts if type(part) not in _RECORDS]
    return len(parts)
