"""Checks the attributes of a snapshot's files by column, which is several times as fast as file by file."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from operator import lt
from typing import Any

from fileserver.model.files import FLAGS_ATTRIBUTE, ORIGIN_KEY, Name
from fileserver.store.formats.shared_content import SHARED_BYTES_MIN
from fileserver.store.tables.files.file_table import FEW_ATTRIBUTES, AttributeColumn


def usual_attributes(items: Sequence[Any]) -> tuple[Sequence[Name], list[AttributeColumn]] | None:
    """Return the names and columns of equally long items of an ``ATTRIBUTES`` chunk.

    Return None if they have to be read one by one: some are invalid, many or long, or are origins or flags.
    """
    names, *places = zip(*items, strict=True)
    if not 0 < len(places) <= FEW_ATTRIBUTES:
        return None
    columns: list[AttributeColumn] = []
    longest = 0
    for pairs in places:
        if {*map(len, pairs)} != {2}:
            return None
        keys, values = zip(*pairs, strict=True)
        if {*map(type, keys + values)} != {str} or {ORIGIN_KEY, FLAGS_ATTRIBUTE} & (different := {*keys}):
            return None
        longest += max(map(len, different)) + max(map(len, values))
        columns.append((keys, values))
    is_sorted = all(all(map(lt, left, right)) for (left, _), (right, _) in pairwise(columns))
    return (names, columns) if is_sorted and longest < SHARED_BYTES_MIN else None
