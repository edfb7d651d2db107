"""The index has the order of a list that is sorted by path."""

from __future__ import annotations

from unittest.mock import patch

from hypothesis import example, given, settings
from hypothesis import strategies as st
from sortedcontainers import SortedList

from fileserver.model.names import AFTER_ALL_PATHS, path_of
from fileserver.store.tables.files import path_index

names = st.lists(st.sampled_from([b"a", b"!", b" ", b"%20", b"%", b"%C2%A0"]), max_size=3).map(b"".join)
LETTERS = [bytes([letter]) for letter in b"abcdefghij"]


@given(
    st.lists(st.lists(names, min_size=1, max_size=12), max_size=4),
    st.lists(names, max_size=40),
    st.tuples(names, names),
)
@example([LETTERS[::2], LETTERS[1::2]], [b"a", b"a", b"%20", *LETTERS, b"%20", *LETTERS], (b"b", b"e"))
@example([[b"%20", b" ", b"a"]], [b" ", b" ", b"%20", b"%20", b"%20", b" "], (b"", b"a"))
@settings(deadline=None)
def test_the_index_agrees_with_sorting(chunks: list, toggled: list, some: tuple) -> None:
    """After the chunks are loaded, each step removes a name if it exists, and adds it otherwise."""
    model, loaded = SortedList(), set()
    index = path_index.PathIndex(model)
    with patch.multiple(path_index, LEAF_NAMES_MAX=3, WITHOUT_LEAVES_MAX=10):
        for chunk in chunks:
            if new := {*chunk} - loaded:
                index.load(sorted(new))
                loaded |= new
        model.update(loaded)
        index.finish_loading()
        for name in toggled:
            for each in index, model:
                (each.remove if name in loaded else each.add)(name)
            loaded ^= {name}
            for start, end in (b"", AFTER_ALL_PATHS), some:
                found = [*index.between(start, end)]
                assert sorted(found) == [each for each in model if start <= path_of(each) < end]
                assert found == sorted(found, key=path_of)
