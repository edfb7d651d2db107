"""Backup files: whatever happens to one is noticed."""

from __future__ import annotations

import hashlib
import random
from io import BytesIO

import pytest

from fileserver.backup.archive import ArchiveReader, ArchiveWriter, BadBackup

DATA = random.Random(1).randbytes(3 * 1024 * 1024 + 5)


def archive(data: bytes, piece_bytes: int = 1000_000) -> bytes:
    file = BytesIO()
    writer = ArchiveWriter(file)
    for start in range(0, len(data), piece_bytes):
        writer.write(data[start : start + piece_bytes])
    writer.finish()
    return file.getvalue()


def read(backup: bytes) -> bytes:
    return b"".join(ArchiveReader(BytesIO(backup)).pieces())


@pytest.mark.parametrize("size_bytes", [0, 1, 1024 * 1024, len(DATA)])
def test_data_comes_back(size_bytes: int) -> None:
    assert read(archive(DATA[:size_bytes])) == DATA[:size_bytes]


def test_the_last_bytes_are_the_checksum_of_the_others() -> None:
    backup = archive(DATA)
    reader = ArchiveReader(BytesIO(backup))
    b"".join(reader.pieces())
    assert reader.checksum == backup[-32:] == hashlib.sha256(backup[:-32]).digest()


def test_every_changed_or_missing_byte_is_noticed() -> None:
    backup = archive(b"some data", 4)
    for place in range(len(backup)):
        for damaged in (
            backup[:place],
            backup[:place] + backup[place + 1 :],
            backup[:place] + bytes([backup[place] ^ 1]) + backup[place + 1 :],
        ):
            with pytest.raises(BadBackup):
                read(damaged)


@pytest.mark.parametrize(
    ("file", "why"),
    [
        (b"", "it isn't a backup made by fs backup"),
        (b"PK\x03\x04" + DATA, "it isn't a backup made by fs backup"),
        (b"quintet backup 6\n" + DATA, "it was made by a newer version of this program, which is needed to read it"),
        (archive(DATA)[:-1], f"it is incomplete: it ends at byte {len(archive(DATA)) - 1}"),
        (archive(DATA) + b"x", f"there is more data after its end, at byte {len(archive(DATA))}"),
        (archive(b"x")[:17] + b"\xff" + archive(b"x")[18:], "it is damaged at byte 17"),
        (archive(b"x")[:21] + b"y" + archive(b"x")[22:], "it is damaged between byte 17 and byte 54"),
    ],
)
def test_errors_say_what_is_wrong_and_where(file: bytes, why: str) -> None:
    with pytest.raises(BadBackup) as caught:
        read(file)
    assert str(caught.value) == why


def test_large_settings_are_cut_into_blocks_that_every_release_can_read() -> None:
    settings = bytes(5 << 20)
    backup = archive(settings, len(settings))
    assert int.from_bytes(backup[17:21]) <= 4 << 20
    assert read(backup) == settings


def test_large_settings_that_an_earlier_release_has_written_as_one_block() -> None:
    settings, backup = bytes(5 << 20), b"quintet backup 3\n"
    for block in settings, b"":
        backup += len(block).to_bytes(4) + block
        backup += hashlib.sha256(backup).digest()
    assert read(backup) == settings
