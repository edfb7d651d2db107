"""The attributes of a snapshot's files by column, which load several times as fast as file by file.

Files with the same keys share an ``ATTRIBUTE_COLUMNS`` chunk. It comes before the files, so that each file's record is
built only once. It has the places of these files among the next ones, the keys, and one string for each key: the values
separated by NUL, or a single value if all are equal.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator, Iterable, Sequence
from itertools import repeat
from typing import Any, Final

import cbor2

from fileserver.model.content.contents import PIECE_BYTES, SHARED_BYTES_MIN
from fileserver.model.files import FLAGS_ATTRIBUTE, Attributes, File, Name
from fileserver.model.formats.released.origins import ORIGIN_KEY
from fileserver.store.formats.columns import pack_numbers, unpack_numbers
from fileserver.store.formats.short_values import ShortValues
from fileserver.store.formats.snapshot_chunks import ATTRIBUTE_COLUMNS, BadSnapshot
from fileserver.store.tables.files.attributes import FEW_ATTRIBUTES, shared_attribute
from fileserver.store.tables.files.totals import checksums_of

_SEPARATOR: Final = "\0"
_RESERVED_KEYS: Final = frozenset((ORIGIN_KEY, FLAGS_ATTRIBUTE))
_PLACES_MAX: Final = 4096
_CHARACTERS_PER_CHUNK: Final = PIECE_BYTES // 2
"""A character takes up to four bytes."""


def column_chunks(files: Sequence[tuple[Name, File]]) -> Generator[bytes, None, list[tuple[Name, File]]]:
    """Encode the attributes of the next files, and return the files whose attributes don't suit columns."""
    others = []
    groups = defaultdict[tuple[str, ...], dict[int, tuple[str, ...]]](dict)
    longest = 1
    for place, (_, file) in enumerate(files):
        if len(file.attributes) > FEW_ATTRIBUTES:
            others.append(place)
        elif file.attributes:
            keys, values = zip(*file.attributes, strict=True)
            text = " ".join(keys + values)
            if len(text) >= SHARED_BYTES_MIN or _SEPARATOR in text or not _RESERVED_KEYS.isdisjoint(keys):
                others.append(place)
            else:
                groups[keys][place] = values
                longest = max(longest, len(text))
    step = _CHARACTERS_PER_CHUNK // longest
    for keys, group in groups.items():
        if len(group) == 1:
            others += group
            continue
        places = [*group]
        rows = [*group.values()]
        for start in range(0, len(places), step):
            columns = zip(*rows[start : start + step], strict=True)
            texts = [each[0] if len({*each}) == 1 else _SEPARATOR.join(each) for each in columns]
            some = places[start : start + step]
            yield cbor2.dumps((ATTRIBUTE_COLUMNS, len(some), pack_numbers(some), keys, texts))
    return [files[place] for place in sorted(others)]


class ColumnReader:
    """Holds the attributes of the next files until these are read."""

    def __init__(self) -> None:
        self.waiting: Final[list[Attributes]] = []
        self._checksums: Final[list[int]] = []
        self._short: Final = ShortValues()

    def read(self, count: Any, packed: Any, keys: Any, texts: Any) -> None:
        """Read a chunk. Can raise TypeError and ValueError as well as BadSnapshot."""
        places = unpack_numbers(packed, count) if 0 < count <= _PLACES_MAX else []
        if not places or max(places) >= _PLACES_MAX:
            raise BadSnapshot("a column of attributes has too many or too few files")
        if {*map(type, keys + texts)} != {str} or not _are_column_keys(keys):
            raise BadSnapshot(f"columns of attributes are invalid: {keys!r:.50}")
        columns = [self._short.share(text.split(_SEPARATOR)) for text in texts]
        rows = zip(*[_pairs(key, values, count) for key, values in zip(keys, columns, strict=True)], strict=True)
        waiting = self.waiting
        checksums = self._checksums
        missing = max(places) + 1 - len(waiting)
        waiting += [()] * missing
        checksums += [0] * missing
        for place, attributes, checksum in zip(places, rows, checksums_of(keys, columns, count), strict=True):
            if waiting[place]:
                raise BadSnapshot("a file has attributes twice")
            waiting[place] = attributes
            checksums[place] = checksum

    def take(self, files: int) -> tuple[list[Attributes], list[int]]:
        """Return the attributes of the next files and their `checksums_of`. Those after the lists' end have none."""
        taken = self.waiting[:files], self._checksums[:files]
        del self.waiting[:files], self._checksums[:files]
        return taken


def _are_column_keys(keys: list[str]) -> bool:
    """Return whether keys are few, sorted, unique and not reserved."""
    return len(keys) <= FEW_ATTRIBUTES and keys == sorted({*keys} - _RESERVED_KEYS)


def _pairs(key: str, values: Sequence[str], count: int) -> Iterable[tuple[str, str]]:
    """Return a column as pairs, which share memory if they are equal."""
    first = shared_attribute((key, values[0]))
    if len(values) == 1:
        return repeat(first, count)
    pairs = zip(repeat(first[0]), values)
    return pairs if len({*values}) == count else map(shared_attribute, pairs)
