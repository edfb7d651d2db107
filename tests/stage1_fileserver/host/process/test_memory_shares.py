"""The figures that describe how memory is shared are those that a server uses."""

import doctest
from pathlib import Path

import pytest

from fileserver.host.process import memory_shares
from fileserver.host.process.memory_shares import GIB, MIB

LIMITS = Path(__file__).resolve().parents[4] / "docs/reference/limits.md"


def test_the_module_shows_the_sum_of_its_shares() -> None:
    failed, attempted = doctest.testmod(memory_shares)
    assert attempted
    assert not failed


@pytest.mark.parametrize(("column", "memory_bytes"), [(3, 512 * MIB), (4, 2 * GIB), (5, 24 * GIB)])
def test_the_manual_lists_every_share_and_their_sum(column: int, memory_bytes: int) -> None:
    section = LIMITS.read_text().split("## How memory is shared")[1].split("###")[0]
    _, _, *rows = (line.split("|") for line in section.splitlines() if line.startswith("|"))
    limits = [
        *(times * share.of(memory_bytes) for share, times in memory_shares.BYTE_SHARES),
        memory_shares.sum_of_shares(memory_bytes),
        memory_shares.reserve_bytes(memory_bytes),
        memory_shares.CACHE_MARGIN.of(memory_bytes),
    ]
    assert [int(row[column].replace(",", "")) for row in rows] == [limit // MIB for limit in limits]
