"""Damage anywhere in a backup file costs only what it hits."""

from io import BytesIO

import pytest

from fileserver.backup.archive import BLOCK_BYTES, FIRST_LINE_BYTES, FRAME_BYTES
from fileserver.backup.sources import opened
from fileserver.model.content.contents import bytes_of
from tests.support.backups.damage import LARGE, STORED_DUMP, backup_of, flipped

pytestmark = pytest.mark.full


def salvage(backup):
    with opened(BytesIO(backup), salvages=True) as source:
        return source, {name: bytes_of(file.content) for name, file in source.dump()}


def test_any_flipped_bit_costs_at_most_one_file():
    files = {b"a": b"one", b"b": STORED_DUMP, b"c": b"", b"d": b"four"}
    backup = backup_of(files, has_index=True)
    for offset in range(FIRST_LINE_BYTES, len(backup)):
        source, found = salvage(flipped(backup, offset))
        assert found.items() <= files.items()
        assert len(found) == len(files) - bool(source.damaged), offset
        assert source.damaged or source.warnings
        assert not source.unverified


def test_the_index_finds_later_damage_too():
    second_size_field = FIRST_LINE_BYTES + BLOCK_BYTES + FRAME_BYTES
    source, found = salvage(flipped(backup_of(LARGE, has_index=True), 50_000, second_size_field, 3_050_000))
    assert source.damaged.keys() == LARGE.keys() - found.keys() == {b"f00", b"f30"}
    assert found.items() <= LARGE.items()


@pytest.mark.parametrize("name", [b"f03", b"f15"])
@pytest.mark.parametrize("distance", [-16, -8, -4, 0, 500])
def test_without_an_index_one_block_is_lost_and_the_rest_is_unverified(name, distance):
    backup = backup_of(LARGE, has_index=False)
    source, found = salvage(flipped(backup, backup.index(name + b" @7") + distance))
    assert found.items() <= LARGE.items()
    assert len(found) == len(LARGE) - 11
    assert source.unverified == {each for each in found if each > name}
