"""A connection of the gateway holds the range that it has located."""

import pytest

from fileserver.model.answers import Excerpt
from fileserver.model.files import File
from fileserver.model.queries import Locate, ReadRange
from fileserver.server.frontends.located import LocatedRange

LOCATED = LocatedRange(Locate(b"a", 10, 5, 7), Excerpt(File(7, 0, 20, b""), 0, b"12345"))


def test_any_part_of_the_range_can_be_read():
    parts = [LOCATED.part(ReadRange(b"a", start, length, 7)) for start, length in ((10, 5), (11, 2), (14, 1))]
    assert [each.content for each in parts] == [b"12345", b"23", b"5"]


@pytest.mark.parametrize(
    "query", [(b"b", 10, 5, 7), (b"a", 10, 5, 8), (b"a", 10, 5), (b"a", 9, 2, 7), (b"a", 11, 5, 7)]
)
def test_nothing_else_can_be_read(query):
    assert LOCATED.part(ReadRange(*query)) is None
