"""Derives what a power cut may leave on disk from a record of changes.

:class:`Disk` replays the operations of a recording. For each file, and for the directory, it keeps the durable contents
and the changes that wait for a flush. An operation is replayed in two halves: :meth:`Disk.begin` makes its change
without flushing anything, and :meth:`Disk.end` completes it. Everything that a crash before, during or right after the
operation can leave follows from the state between the two, since each waiting change may survive, or not, or in part.

The waiting changes can end up like this:

* Of the directory's changes, the first few survive, because file systems keep them in a journal.
* Of a file's changes, any subset survives, in their order or reversed. If there are few, all subsets are tried,
  otherwise random ones.
* One write may be damaged (:class:`Damage`): only its first or last bytes are written, or only some sectors of 512 or
  blocks of 4096 bytes, or sectors contain zeros or garbage, or the file has grown without getting data. A truncation
  may be half done.

Data that a write doesn't change is never damaged. Garbage appears only in place of bytes written since the last flush,
and up to the end of their sector if that was unused, but not where a write repeats durable data (such as the log's last
frame when it is opened). This is the "powersafe overwrite" property that SQLite and others rely on
(sqlite.org/psow.html). A disk without it could destroy the frame before the interrupted one.

Images are generated until there are enough different ones, or no new ones appear. The same seed gives the same images.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator, Sequence
from hashlib import blake2b
from itertools import compress, product
from random import Random
from typing import TypeAlias

import attrs

from lab.simulation.cluster.simulated_disk import apply_write
from tests.stage5_evidence.crash_images.recorder import Image, Kind, Operation

Write: TypeAlias = tuple[int, bytes | None]
"""(offset, data), or (length, None): a truncation."""

SECTOR_BYTES = 512
BLOCK_BYTES = 4096
SUBSETS_OF_MAX = 4
"""Up to this number of waiting changes, all subsets are tried."""
REPEATED_MAX = 40
"""After this number of known images in a row, there are probably no new ones."""
_EDGES_BYTES = (1, 4, 7, 8, 12, 31, 32, 33, 127, 128, 129)
"""Offsets in a frame, header or footer where a field ends."""


class Damage(enum.Enum):
    """How a write may be damaged."""

    FIRST_BYTES = "first bytes"
    LAST_BYTES = "last bytes"
    SECTORS = "some sectors"
    BLOCKS = "some blocks"
    ZEROS = "zeros"
    ZERO_SECTORS = "sectors of zeros"
    GARBAGE = "garbage"
    GARBAGE_SECTORS = "sectors of garbage"
    LENGTH = "only the length"


ALL_DAMAGES = tuple(Damage)


def digest(image: Image) -> bytes:
    """Return a digest that differs for different images."""
    found = blake2b(digest_size=16)
    for name in sorted(image):
        found.update(b"%s\0%d\0" % (name.encode(), len(image[name])))
        found.update(image[name])
    return found.digest()


@attrs.define
class _File:
    durable: bytes = b""
    waiting: list[Write] = attrs.Factory(list)


def _after(content: bytes, writes: Sequence[Write]) -> bytes:
    """Return the contents after some changes."""
    if not writes:
        return content
    result = bytearray(content)
    for offset, data in writes:
        apply_write(result, offset, data)
    return bytes(result)


class Disk:
    """The durable contents and waiting changes at one moment of a recording."""

    def __init__(self, image: Image | None = None) -> None:
        self._files: dict[int, _File] = {}
        self._names: dict[str, int] = {}
        self._waiting: list[tuple[tuple[str, int | None], ...]] = []
        self._restart(image or {})

    def _restart(self, image: Image) -> None:
        # Number the files like a recorder that finds them.
        self._files = {number: _File(content) for number, content in enumerate(image.values(), 1)}
        self._names = {name: number for number, name in enumerate(image, 1)}
        self._waiting.clear()

    def begin(self, operation: Operation) -> None:
        """Make an operation's change, without flushing it."""
        kind, number = operation.kind, operation.file
        if kind is Kind.CREATE:
            self._files[number] = _File()
            self._waiting.append(((operation.name, number),))
        elif kind is Kind.WRITE:
            self._files[number].waiting.append((operation.offset, operation.data))
        elif kind is Kind.TRUNCATE:
            self._files[number].waiting.append((operation.offset, None))
        elif kind is Kind.RENAME:
            self._waiting.append(((operation.name, None), (operation.target, number)))
        elif kind is Kind.UNLINK:
            self._waiting.append(((operation.name, None),))
        elif kind is Kind.RESTARTED:
            assert operation.image is not None
            self._restart(operation.image)

    def end(self, operation: Operation) -> None:
        """Complete an operation: what it flushes becomes durable."""
        if operation.kind is Kind.FLUSH or operation.flushed:
            file = self._files[operation.file]
            file.durable = _after(file.durable, file.waiting)
            file.waiting.clear()
        elif operation.kind is Kind.FLUSH_DIRECTORY:
            self._names = self._names_after(len(self._waiting))
            self._waiting.clear()

    def _names_after(self, changes: int) -> dict[str, int]:
        names = dict(self._names)
        for change in self._waiting[:changes]:
            for name, number in change:
                if number is None:
                    names.pop(name, None)
                else:
                    names[name] = number
        return names

    def images(self, rng: Random, count: int) -> Iterator[tuple[str, Image]]:
        """Yield at most ``count`` different images that a crash may leave here, with descriptions."""
        seen: set[int] = set()
        repeated = 0
        for how, image in self._candidates(rng):
            mark = hash(tuple(image.items()))
            if mark in seen:
                # If little can be lost, the same images appear again and again.
                repeated += 1
                if repeated == REPEATED_MAX:
                    return
                continue
            repeated = 0
            seen.add(mark)
            yield how, image
            if len(seen) == count:
                return

    def _candidates(self, rng: Random) -> Iterator[tuple[str, Image]]:
        """Yield regular images first, and then random ones without end, if any file can lose something."""
        cuts = range(len(self._waiting), -1, -1)
        for cut in cuts:
            names = self._names_after(cut)
            files = {name: self._files[number] for name, number in names.items()}
            yield f"{cut} names, all data", {name: _after(file.durable, file.waiting) for name, file in files.items()}
            yield f"{cut} names, no data", {name: file.durable for name, file in files.items()}
        for number, file in self._files.items():
            if 1 < len(file.waiting) <= SUBSETS_OF_MAX:
                for included in product((False, True), repeat=len(file.waiting)):
                    writes = list(compress(file.waiting, included))
                    yield f"subset {included}", self._image(len(self._waiting), {number: writes})
        while any(file.waiting for file in self._files.values()):
            cut = rng.choice(cuts)
            hows = [f"{cut} names"]
            fates = {}
            for number, file in self._files.items():
                if file.waiting:
                    how, fates[number] = _fate(file, rng)
                    hows.append(f"file {number}: {how}")
            yield ", ".join(hows), self._image(cut, fates)

    def _image(self, cut: int, fates: dict[int, list[Write]]) -> Image:
        image = {}
        for name, number in self._names_after(cut).items():
            file = self._files[number]
            image[name] = _after(file.durable, fates.get(number, file.waiting))
        return image


def _fate(file: _File, rng: Random) -> tuple[str, list[Write]]:
    """Decide at random which of a file's changes survive, and how."""
    count = len(file.waiting)
    chance = rng.choice((0.0, 0.2, 0.5, 0.8, 1.0, 1.0))
    kept = [rng.random() < chance for _ in range(count)]
    victim = rng.randrange(count) if rng.random() < 0.85 else None
    hows = [f"kept {''.join(map(str, map(int, kept)))}"]
    writes: list[Write] = []
    for position, write in enumerate(file.waiting):
        if position == victim:
            how, pieces = _damaged(write, file.durable, rng)
            hows.append(f"{position} {how}")
            writes += pieces
        elif kept[position]:
            writes.append(write)
    if len(writes) > 1 and rng.random() < 0.2:
        hows.append("reversed")
        writes.reverse()
    return " ".join(hows), writes


def _damaged(write: Write, durable: bytes, rng: Random) -> tuple[str, list[Write]]:
    """Return what is left of one change."""
    offset, data = write
    if data is None:
        if offset >= len(durable):
            return "truncated", [write]
        size_bytes = rng.randrange(offset, len(durable) + 1)
        return f"truncated to {size_bytes}", [(size_bytes, None)]
    repeats = durable[offset : offset + len(data)] == data
    damage = rng.choice(ALL_DAMAGES[:4] if repeats else ALL_DAMAGES)
    if damage in (Damage.FIRST_BYTES, Damage.LAST_BYTES):
        edges = [edge for near in _EDGES_BYTES for edge in (near, len(data) - near) if 0 <= edge <= len(data)]
        bound = rng.choice(edges) if edges and rng.random() < 0.3 else rng.randrange(len(data) + 1)
        piece = (offset, data[:bound]) if damage is Damage.FIRST_BYTES else (offset + bound, data[bound:])
        return f"{damage.value} up to or from {bound}", [piece]
    if damage in (Damage.ZEROS, Damage.GARBAGE):
        size_bytes = _garbage_end(durable, offset + len(data)) - offset
        return damage.value, [(offset, rng.randbytes(size_bytes) if damage is Damage.GARBAGE else bytes(len(data)))]
    if damage is Damage.LENGTH:
        return damage.value, [(offset + len(data), b"")]
    return damage.value, _by_sectors(damage, offset, data, durable, rng)


def _garbage_end(durable: bytes, end: int) -> int:
    """Return where garbage in place of a write ends: at the end of its last sector, if that was unused."""
    sector_end = min(end + -end % SECTOR_BYTES, max(len(durable), end))
    return end if any(durable[end:sector_end]) else sector_end


def _by_sectors(damage: Damage, offset: int, data: bytes, durable: bytes, rng: Random) -> list[Write]:
    """Return some sectors or blocks of a write, or damage some of them."""
    unit_bytes = BLOCK_BYTES if damage is Damage.BLOCKS else SECTOR_BYTES
    chance = rng.choice((0.1, 0.5, 0.9))
    writes: list[Write] = []
    for unit in range(offset - offset % unit_bytes, offset + len(data), unit_bytes):
        begin, end = max(unit, offset), min(unit + unit_bytes, offset + len(data))
        piece = data[begin - offset : end - offset]
        if rng.random() < chance:
            writes.append((begin, piece))
        elif damage is Damage.ZERO_SECTORS:
            writes.append((begin, bytes(len(piece))))
        elif damage is Damage.GARBAGE_SECTORS:
            writes.append(
                (begin, rng.randbytes(_garbage_end(durable, end) - begin if end % SECTOR_BYTES else len(piece)))
            )
    return writes
